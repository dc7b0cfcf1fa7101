//! Has a cluster assign the volumes of services to nodes.

use orc_base::Result;
use orc_host::swarm::claims::is_claim;
use orc_host::swarm::slot_volumes::SlotVolumes;
use orc_host::swarm::volumes::PrepareRequest;
use orc_host::swarm::{Membership, ServiceSpec};

use crate::job::notice::{Notice, Report};
use crate::stack::pins::has_local_volume;

/// Assigns the services' volumes to nodes .
pub async fn prepare(
    membership: &dyn Membership,
    services: &[ServiceSpec],
    allow_empty: bool,
    report: &dyn Report,
) -> Result<()> {
    let request = PrepareRequest {
        services: services
            .iter()
            .filter(|spec| {
                has_local_volume(spec) || spec.mounts().any(is_claim) || has_adopted_volumes(spec)
            })
            .cloned()
            .collect(),
        allow_empty,
    };
    if request.services.is_empty() {
        return Ok(());
    }
    let cluster = membership.volumes().await?;
    let prepared = cluster.prepare_volumes(&request).await?;
    report.warn_all(&prepared.warnings);
    if !allow_empty && !prepared.warnings.is_empty() {
        for (volume, node) in &prepared.moves {
            report.notice(Notice::CanMoveVolume {
                volume: volume.clone(),
                node: node.clone(),
            });
        }
    }
    Ok(())
}

fn has_adopted_volumes(spec: &ServiceSpec) -> bool {
    spec.mounts()
        .filter_map(SlotVolumes::from_mount)
        .any(|volumes| !volumes.adopted.is_empty())
}
