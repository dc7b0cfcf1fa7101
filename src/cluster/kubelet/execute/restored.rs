//! Prevents a pod that was restored from a backup from starting on a stale copy of a volume.
//!
//! The scheduler cannot prevent that, because the pod is already bound to its node.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_host::container::ContainerSpec;
use orc_host::swarm::volumes::local_volume;
use orc_kube::Target;
use orc_kube::kinds::NODE;
use orc_reconcile::volume::record::RETAINED;
use orc_reconcile::volume::restore::{CONFLICTS, describe_conflict};
use tokio::time::{Instant, sleep, timeout};

use crate::execute::context::OperationContext;
use crate::naming;

const TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// `Conflict` while another node may have newer data.
pub(super) async fn check_stale_volumes(
    ctx: &OperationContext,
    spec: &ContainerSpec,
) -> Result<()> {
    let deps = &ctx.shared.deps;
    let pod_prefix = naming::volume_name(&ctx.uid, "");
    let volumes = spec.mounts.iter().filter_map(local_volume);
    let volumes = Vec::from_iter(volumes.filter(|name| !name.starts_with(&pod_prefix)));
    let (target, deadline) = (Target::new(&NODE, "", &deps.node), Instant::now() + TIMEOUT);
    // Containers must be able to start without a manager.
    while !volumes.is_empty()
        && let Ok(Ok(node)) = timeout(TIMEOUT, deps.objects.get(&target, "")).await
    {
        let conflicts = CONFLICTS.get(&node)?.unwrap_or_default();
        if let Some((volume, other)) = volumes
            .iter()
            .find_map(|name| conflicts.get_key_value(*name))
        {
            return Err(Error::conflict(describe_conflict(
                volume, &deps.node, other,
            )));
        }
        if node.annotation(RETAINED).is_none() {
            break;
        }
        if Instant::now() >= deadline {
            return Err(Error::conflict(
                "waiting for all nodes to report their volumes after the restore",
            ));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
