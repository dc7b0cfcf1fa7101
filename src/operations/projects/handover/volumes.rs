//! The volumes of a project that moves between the host and the cluster.

use std::collections::BTreeSet;

use orc_base::failpoint::job_failpoint;
use orc_base::{Error, Result};
use orc_compose::job::notice::Report;
use orc_compose::record::Location;
use orc_compose::stack::volumes::{VolumeContext, assign, cluster_replicas, host_replicas};
use orc_compose::state::replicas::{Replicas, merge};
use orc_host::swarm::volumes::{ClusterVolume, VolumeState};
use orc_host::swarm::{STACK, ServiceMode, ServiceSpec};

use crate::context::ProjectContext;
use crate::data::journal;
use crate::files::transfer::move_volume;
use crate::stack::anonymous;

/// All copies of all volumes that the cluster knows.
pub(crate) async fn cluster_volumes(context: &ProjectContext<'_>) -> Result<Vec<ClusterVolume>> {
    if context.has_cluster().await? {
        context.world.membership.volume_copies().await
    } else {
        Ok(Vec::new())
    }
}

/// The services on the target and in the journal, with their anonymous volumes.
async fn anonymous_volumes(context: &ProjectContext<'_>) -> Result<Replicas> {
    let (mut observed, node) = (
        context.observe().await?,
        context.world.active_node().await?.id,
    );
    let current = match context.location() {
        Location::Host => host_replicas(&context.project.name, &observed, &node),
        Location::Cluster => {
            let deployed = context.deployed().await?;
            let replicas = cluster_replicas(&deployed, &cluster_volumes(context).await?, &node);
            for service in deployed.services {
                observed
                    .inherited_volumes
                    .entry(service.spec.name)
                    .or_default();
            }
            replicas
        }
    };
    merge(&mut observed.inherited_volumes, current);
    Ok(observed.inherited_volumes)
}

/// Writes the journal, and protects its volumes from `volume prune` while nothing mounts them.
pub(crate) async fn write_journal(context: &ProjectContext<'_>) -> Result<()> {
    let (project, replicas) = (&context.project.name, anonymous_volumes(context).await?);
    journal::inherit(context, replicas.clone()).await?;
    for (name, existing) in replicas {
        let mut spec = ServiceSpec {
            name: name.clone(),
            labels: [(STACK.to_owned(), project.clone())].into(),
            mode: ServiceMode::Replicated(0),
            ..ServiceSpec::default()
        };
        assign(
            &mut spec,
            &name,
            &VolumeContext {
                existing,
                ..VolumeContext::default()
            },
            String::new,
        );
        anonymous::retain(context, &spec).await?;
    }
    Ok(())
}

/// A volume of the project for which the cluster would use another node's copy.
struct RemoteVolume {
    copy: ClusterVolume,
    /// This host has a volume of the same name.
    is_duplicate: bool,
    /// Why it cannot be moved to this host.
    unmovable_reason: Option<String>,
}

async fn remote_volumes(context: &ProjectContext<'_>) -> Result<Vec<RemoteVolume>> {
    let (project, copies) = (context.project, cluster_volumes(context).await?);
    if copies.is_empty() {
        return Ok(Vec::new());
    }
    let (local_node, anonymous) = (
        context.world.active_node().await?.name,
        anonymous_volumes(context).await?,
    );
    let declared = project.volumes.values().filter(|volume| {
        volume
            .driver_opts
            .get("type")
            .is_none_or(|kind| kind != "tmpfs")
    });
    let anonymous = anonymous
        .values()
        .flatten()
        .flat_map(|replica| replica.volumes.values());
    let mut found = Vec::new();
    for name in BTreeSet::from_iter(declared.clone().map(|volume| &volume.name).chain(anonymous)) {
        let live = copies.iter().filter(|copy| {
            copy.name == *name && copy.state != VolumeState::Obsolete && !copy.has_storage_class()
        });
        let best = live
            .clone()
            .map(|copy| copy.state)
            .min()
            .filter(|state| *state <= VolumeState::Available);
        let (local, others): (Vec<_>, Vec<_>) = live
            .clone()
            .filter(|copy| Some(copy.state) == best)
            .partition(|copy| copy.node == local_node);
        let Some(&copy) = others
            .first()
            .filter(|_| local.is_empty() || best == Some(VolumeState::Available))
        else {
            continue;
        };
        let is_duplicate = live.clone().any(|copy| copy.node == local_node);
        let foreign = copy
            .services
            .iter()
            .find(|service| !service.starts_with(&format!("{}_", project.name)));
        let obstacle = if is_duplicate || others.len() > 1 {
            let other = if is_duplicate {
                &local_node
            } else {
                &others[1].node
            };
            Some(format!(
                "node {other} has a different one: remove the outdated one with `orc volume rm` on its node"
            ))
        } else if !copy.is_available() {
            Some(format!(
                "that node's status is {}: bring it back, or restore a backup with `orc volume import`",
                copy.node_status
            ))
        } else if declared
            .clone()
            .any(|volume| volume.name == *name && !volume.driver_opts.is_empty())
        {
            Some("it has driver options, so orc cannot move its data: copy it, and remove the volume there".to_owned())
        } else {
            foreign.map(|service| {
                format!(
                    "service {service} uses it too: move it with `orc volume move {name} {local_node}`"
                )
            })
        };
        found.push(RemoteVolume {
            copy: copy.clone(),
            is_duplicate,
            unmovable_reason: obstacle,
        });
    }
    Ok(found)
}

/// Fails if the project would not find its data after leaving `from`. With `lenient`, only warns.
pub(super) async fn check(from: &ProjectContext<'_>, lenient: bool) -> Result<()> {
    let mut errors = Vec::new();
    let is_leaving_cluster = from.location() == Location::Cluster;
    for copy in cluster_volumes(from).await? {
        let (name, mut declared) = (&copy.name, from.project.volumes.values());
        let Some(volume) = declared.find(|volume| volume.name == *name) else {
            continue;
        };
        let problem = if is_leaving_cluster && copy.has_storage_class() {
            format!("is claim {}, which a single host cannot mount", copy.claim)
        } else if !is_leaving_cluster
            && volume.storage.is_some()
            && !copy.has_storage_class()
            && copy.state <= VolumeState::PerNode
        {
            format!(
                "has data on node {}, and would be empty in its storage class",
                copy.node
            )
        } else {
            continue;
        };
        errors.push(Error::conflict(format!(
            "volume {name} {problem}: copy the data to a volume of another name"
        )));
    }
    for RemoteVolume {
        copy,
        is_duplicate,
        unmovable_reason: obstacle,
    } in remote_volumes(from).await?
    {
        if let Some(reason) =
            obstacle.filter(|_| is_duplicate || from.location() == Location::Cluster)
        {
            let text = format!(
                "volume {} is on node {}, and {reason}",
                copy.name, copy.node
            );
            if lenient {
                from.warn(&text);
            } else {
                errors.push(Error::conflict(text));
            }
        }
    }
    Error::all(errors)
}

/// If `to` is the host, moves the project's volumes there. A volume that [`check`] warned about is not moved.
pub(super) async fn fetch(to: &ProjectContext<'_>, lenient: bool) -> Result<()> {
    if to.location() == Location::Host {
        let local_node = to.world.active_node().await?.name;
        for volume in remote_volumes(to).await? {
            if volume.unmovable_reason.is_none() || !lenient {
                move_volume(to.world, &volume.copy.name, &local_node).await?;
                job_failpoint("handover", "fetched");
            }
        }
    }
    Ok(())
}
