//! Keeps a container from starting on a volume that an orphan still writes to.
//!
//! An orphan is a running container whose pod the cluster does not have, after a restore or a forced deletion.
//! The agent stops it, but the scheduler cannot wait for that.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_host::container::{ContainerFilter, ContainerSpec};
use orc_host::swarm::volumes::local_volume;
use orc_kube::kinds::POD;
use orc_kube::pod_rules::is_static;
use orc_kube::{FieldSelector, ListOptions, Scope};
use tokio::time::{Instant, sleep, timeout};

use crate::execute::context::OperationContext;
use crate::naming::{self, UID};

const TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// `Conflict` if an orphan does not release the container's volumes in time.
pub(super) async fn wait_for_release(ctx: &OperationContext, spec: &ContainerSpec) -> Result<()> {
    let pod_prefix = naming::volume_name(&ctx.uid, "");
    let filter = ContainerFilter {
        volumes: spec
            .mounts
            .iter()
            .filter_map(local_volume)
            .filter(|name| !name.starts_with(&pod_prefix))
            .map(str::to_owned)
            .collect(),
        ..ContainerFilter::default()
    };
    let deadline = Instant::now() + TIMEOUT;
    while !filter.volumes.is_empty()
        && let Some(name) = find_orphan(ctx, &filter).await?
    {
        if Instant::now() >= deadline {
            return Err(Error::conflict(format!(
                "waiting for container {name} to release its volumes"
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn find_orphan(ctx: &OperationContext, filter: &ContainerFilter) -> Result<Option<String>> {
    let deps = &ctx.shared.deps;
    let mut others = deps.host.list_containers(filter).await?;
    others.retain(|container| {
        container
            .spec
            .labels
            .get(UID)
            .is_some_and(|uid| *uid != ctx.uid && !is_static(uid))
    });
    if others.is_empty() {
        return Ok(None);
    }
    let options = ListOptions {
        fields: FieldSelector::equal("spec.nodeName", &deps.node),
        ..ListOptions::default()
    };
    // Replicas that share a volume must be able to restart without a manager.
    let Ok(Ok(pods)) = timeout(TIMEOUT, deps.objects.list(&Scope::all(&POD), &options)).await
    else {
        return Ok(None);
    };
    others.retain(|container| {
        pods.items
            .iter()
            .all(|pod| pod.uid() != container.spec.labels[UID])
    });
    Ok(others.pop().map(|container| container.name))
}
