//! Admits a new pod, or fails it.

use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use orc_base::{Error, Result};
use orc_kube::Target;
use orc_kube::kinds::NODE;

use crate::admission::Rejection;
use crate::desired::DesiredPod;
use crate::execute::context::OperationContext;
use crate::reject;
use crate::shared::Shared;

/// Slows down a controller that replaces the pod at once, on the same node.
const REJECT_DELAY: Duration = Duration::from_secs(1);

/// Returns whether the pod was admitted.
pub(crate) async fn admit(ctx: &OperationContext) -> Option<Result<bool>> {
    let (shared, desired) = (&*ctx.shared, ctx.desired_pod()?);
    let admitted = async {
        if check(shared, desired, "0").await?.is_none() {
            return Ok(true);
        }
        tokio::time::sleep(REJECT_DELAY).await;
        // The first read may have come from a manager that lags behind.
        let Some(rejection) = check(shared, desired, "").await? else {
            return Ok(true);
        };
        reject::reject(shared, &desired.pod, &rejection).await?;
        Ok(false)
    };
    Some(admitted.await)
}

/// `version` is the `resourceVersion` with which the Node is read.
async fn check(shared: &Shared, desired: &DesiredPod, version: &str) -> Result<Option<Rejection>> {
    let target = Target::new(&NODE, "", &shared.deps.node);
    let node: Node = shared.deps.objects.get(&target, version).await?.to()?;
    if node
        .status
        .iter()
        .all(|status| status.allocatable.is_none())
    {
        return Err(Error::unavailable(
            "the node has not reported its status yet",
        ));
    }
    Ok(shared.allocations.admit(desired, &node).err())
}
