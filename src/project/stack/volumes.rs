//! The volumes of services that are deployed on the cluster, or removed from it.

use futures_util::future::join_all;
use orc_base::{Error, Kind, Result};
use orc_compose::model::Project;
use orc_compose::stack::pins::has_local_volume;
use orc_host::swarm::slot_volumes::SlotVolumes;
use orc_host::swarm::volumes::Prepare;
use orc_host::swarm::{Membership, ServiceSpec};
use orc_ui::out;

/// Prints the warnings. Returns whether the scheduler needs constraints to keep services with their data.
pub async fn prepare(
    membership: &dyn Membership,
    services: &[ServiceSpec],
    allow_empty: bool,
) -> Result<bool> {
    let request = Prepare {
        services: services
            .iter()
            .filter(|spec| has_local_volume(spec) || adopts(spec))
            .cloned()
            .collect(),
        allow_empty,
    };
    if request.services.is_empty() {
        return Ok(false);
    }
    let prepared = membership.volumes().await?.prepare_volumes(&request).await;
    let is_outdated = prepared.as_ref().map_or_else(
        |error| error.kind() == Kind::Unsupported,
        |prepared| !prepared.adopted,
    );
    if is_outdated && let Some(spec) = services.iter().find(|spec| adopts(spec)) {
        return Err(Error::unsupported(format!(
            "service {}: the daemon is too old to keep its anonymous volumes: run `orc daemon restart` after upgrading it",
            spec.name
        )));
    }
    match prepared {
        // The running daemon is of the previous release.
        Err(error) if error.kind() == Kind::Unsupported && !request.allow_empty => Ok(true),
        Err(error) => Err(error),
        Ok(prepared) => {
            prepared.warnings.iter().for_each(|text| out::warning(text));
            Ok(prepared.needs_constraints)
        }
    }
}

fn adopts(spec: &ServiceSpec) -> bool {
    spec.mounts()
        .filter_map(SlotVolumes::of)
        .any(|volumes| !volumes.adopted.is_empty())
}

/// Removes a project's volumes from all nodes. The error lists those that are left.
pub async fn remove(membership: &dyn Membership, project: &Project) -> Result<()> {
    let cluster = membership.volumes().await?;
    let mut copies = match cluster.cluster_volumes().await {
        Err(error) if error.kind() == Kind::Unsupported => {
            out::warning(&format!("volumes on other nodes are not removed: {error}"));
            return Ok(());
        }
        copies => copies?,
    };
    copies.retain(|copy| {
        let declared = project
            .volumes
            .values()
            .find(|volume| volume.name == copy.name);
        declared.map_or(copy.project == project.name, |volume| !volume.external)
    });
    copies.dedup_by(|a, b| a.name == b.name);
    let removals = copies
        .iter()
        .map(|copy| cluster.remove_cluster_volume(&copy.name, false));
    let mut errors = Vec::new();
    for (copy, removed) in copies.iter().zip(join_all(removals).await) {
        match removed {
            Ok(warnings) if warnings.is_empty() => {
                out::note(&format!("Volume {} Removed", copy.name));
            }
            Ok(warnings) => warnings.iter().for_each(|text| out::warning(text)),
            Err(error) if error.kind() == Kind::NotFound => {}
            Err(error) => errors.push(error),
        }
    }
    Error::all(errors)
}
