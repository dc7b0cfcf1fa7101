//! Places, moves and removes the volumes of services on a cluster.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use orc_base::{Error, Kind, Result};
use orc_compose::job::notice::{Notice, Report};
use orc_compose::plan::Down;
use orc_compose::stack::volumes::is_removed_by_down;
use orc_compose::state::replicas::Replicas;
use orc_host::swarm::ServiceSpec;
use orc_host::swarm::slot_volumes::SlotVolumes;
use orc_host::swarm::volumes::{ClusterVolume, PrepareRequest, VolumeState, local_volume};

use crate::files::transfer::move_volume;
use crate::world::World;

/// Puts new volumes on one node if a service that is not being deployed mounts them together, such as a backup job in
/// a profile. Where that is impossible, running that service reports it.
pub(crate) async fn reserve_for_disabled(
    context: &crate::context::ProjectContext<'_>,
    services: &[ServiceSpec],
) {
    let (project, mut all) = (context.project, services.to_vec());
    for service in project.disabled.values() {
        let volumes = service
            .volumes
            .iter()
            .filter_map(|mount| project.volumes.get(mount.source.as_ref()?));
        let mounts = volumes.filter_map(|volume| {
            services
                .iter()
                .flat_map(ServiceSpec::mounts)
                .find(|mount| local_volume(mount) == Some(&volume.name))
        });
        let mut spec = ServiceSpec {
            name: format!("{}_{}", project.name, service.name),
            labels: [
                (orc_host::swarm::COMPOSE.into(), "true".into()),
                (orc_host::swarm::STACK.into(), project.name.clone()),
            ]
            .into(),
            ..ServiceSpec::default()
        };
        spec.task.container.mounts = mounts.cloned().collect();
        all.extend((spec.task.container.mounts.len() > 1).then_some(spec));
    }
    if all.len() > services.len() && !context.world.is_scoped() {
        let request = PrepareRequest {
            services: all,
            allow_empty: false,
        };
        let reserved = async {
            context
                .world
                .membership
                .volumes()
                .await?
                .prepare_volumes(&request)
                .await
        };
        if let Err(error) = reserved.await {
            tracing::debug!(%error, "the volumes of an inactive service are not on one node");
        }
    }
}

/// Moves the volumes of services that are being handed over, so that each replica can start.
pub(crate) async fn relocate(
    world: &World,
    services: &[ServiceSpec],
    inherited: &Replicas,
    local_node: &str,
) -> Result<()> {
    let moved = move_misplaced(world, services).await;
    // A handover that was killed between two moves may have left one task's volumes on two nodes.
    let mut copies = world.membership.volume_copies().await?;
    copies.retain(|copy| copy.state == VolumeState::Bound);
    let moves = Vec::from_iter(
        colocated(services, inherited)
            .iter()
            .flat_map(|names| plan_moves(names, &copies, local_node)),
    );
    let can_help = moved
        .as_ref()
        .err()
        .is_none_or(|error| error.kind() == Kind::Conflict);
    if moves.is_empty() || !can_help {
        return moved;
    }
    for (volume, node) in moves {
        move_volume(world, volume, node).await?;
    }
    move_misplaced(world, services).await
}

/// The sets of volumes that replicas mount together, directly or through other replicas.
fn colocated<'s>(services: &'s [ServiceSpec], inherited: &'s Replicas) -> Vec<BTreeSet<&'s str>> {
    let mut sets: Vec<BTreeSet<&str>> = Vec::new();
    for spec in services {
        let named = spec
            .mounts()
            .filter(|mount| SlotVolumes::from_mount(mount).is_none());
        let named = BTreeSet::from_iter(named.filter_map(local_volume));
        let replicas = inherited.get(&spec.name).into_iter().flatten();
        let anonymous =
            replicas.map(|replica| replica.volumes.values().map(String::as_str).collect());
        for anonymous in anonymous.chain([BTreeSet::new()]) {
            let mounted = &named | &anonymous;
            let others = BTreeSet::from_iter(
                sets.extract_if(.., |set| !set.is_disjoint(&mounted))
                    .flatten(),
            );
            sets.push(&mounted | &others);
        }
    }
    sets
}

/// The moves that bring a set of volumes to one of their nodes, preferably `local_node`. Empty if a deployed
/// service uses one of the volumes, or if one is bound on several nodes.
fn plan_moves<'c>(
    names: &BTreeSet<&str>,
    bound: &'c [ClusterVolume],
    local_node: &str,
) -> Vec<(&'c str, &'c str)> {
    let copies = Vec::from_iter(
        bound
            .iter()
            .filter(|copy| names.contains(copy.name.as_str())),
    );
    let mut seen = BTreeSet::new();
    let can_move = copies
        .iter()
        .all(|copy| copy.services.is_empty() && seen.insert(&copy.name));
    let Some(target) = copies
        .iter()
        .min_by_key(|copy| copy.node != local_node)
        .filter(|_| can_move)
    else {
        return Vec::new();
    };
    let elsewhere = copies.iter().filter(|copy| copy.node != target.node);
    elsewhere
        .map(|copy| (copy.name.as_str(), target.node.as_str()))
        .collect()
}

/// Moves the volumes that are on a node where their services cannot run.
async fn move_misplaced(world: &World, services: &[ServiceSpec]) -> Result<()> {
    let request = PrepareRequest {
        services: services.to_vec(),
        allow_empty: false,
    };
    for (volume, node) in world
        .membership
        .volumes()
        .await?
        .prepare_volumes(&request)
        .await?
        .moves
    {
        move_volume(world, &volume, &node).await?;
    }
    Ok(())
}

/// Removes a project's volumes from all nodes. The error lists those that could not be removed.
pub(crate) async fn remove(
    context: &crate::context::ProjectContext<'_>,
    options: &Down,
) -> Result<()> {
    let project = context.project;
    let cluster = context.world.membership.volumes().await?;
    let mut copies = Vec::new();
    for copy in cluster.cluster_volumes().await? {
        if is_removed_by_down(project, options, &copy)? {
            copies.push(copy);
        }
    }
    copies.dedup_by(|a, b| a.name == b.name);
    let removals = copies
        .iter()
        .map(|copy| cluster.remove_cluster_volume(&copy.name, false));
    let mut errors = Vec::new();
    for (copy, removed) in copies.iter().zip(join_all(removals).await) {
        match removed {
            Ok(warnings) if warnings.is_empty() => {
                context.notice(Notice::RemovedVolume(copy.name.clone()));
            }
            Ok(warnings) => warnings.iter().for_each(|text| context.warn(text)),
            Err(error) if error.kind() == Kind::NotFound => {}
            // As on one host, another service may still use it.
            Err(error) if error.kind() == Kind::Conflict && !options.services.is_empty() => {
                context.warn(&error.to_string());
            }
            Err(error) => errors.push(error),
        }
    }
    Error::all(errors)
}
