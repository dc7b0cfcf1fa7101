//! Waits for traffic to drain from a terminating pod before its containers are stopped.
//!
//! A deleted pod is withdrawn from the EndpointSlices of its Services, which each node watches independently.
//! Its containers are signalled shortly after that, so that a rolling update drops no requests. A pod that is
//! not an endpoint does not wait.

use std::time::Duration;

use orc_base::Result;
use orc_kube::kinds::ENDPOINT_SLICE;
use orc_kube::{LabelSelector, ListOptions, Scope};
use orc_reconcile::object::ResourceExt;
use serde_json::Value;

use crate::desired::DesiredPod;
use crate::execute::context::OperationContext;
use crate::status::phase::addresses;

/// How long the EndpointSlices may take to reflect the deletion.
const MAX_DRAIN_TIME: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long other nodes may take to observe the change.
const PROPAGATION_DELAY: Duration = Duration::from_secs(1);
/// A longer selector might not fit into a URL, so all slices are listed instead.
const MAX_SELECTOR_BYTES: usize = 4096;

/// Waits until no node routes traffic to the pod, for `timeout` at most.
pub(crate) async fn wait_until_drained(
    ctx: &OperationContext,
    desired: &DesiredPod,
    timeout: Duration,
) {
    let drained = async {
        loop {
            match endpoint_readiness(ctx, desired).await {
                Ok(None) => return,
                Ok(Some(false)) => return tokio::time::sleep(PROPAGATION_DELAY).await,
                Ok(Some(true)) => {}
                // Other nodes may be cut off from the API too, and still route to the pod.
                Err(error) => tracing::debug!(%error, "failed to list the pod's endpoints"),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(timeout.min(MAX_DRAIN_TIME), drained)
        .await
        .is_err()
    {
        tracing::debug!(
            pod = desired.pod.name(),
            "stopping a pod that is still an endpoint"
        );
    }
}

/// Whether the pod is a ready endpoint of any Service. `None` if no EndpointSlice lists it as serving.
async fn endpoint_readiness(ctx: &OperationContext, desired: &DesiredPod) -> Result<Option<bool>> {
    let services = ctx.shared.possible_services(&desired.pod).join(",");
    if services.is_empty() {
        return Ok(None);
    }
    let pod_ips = addresses(&ctx.state, desired, ctx.shared.deps.address);
    let scope = Scope::namespaced(&ENDPOINT_SLICE, desired.pod.namespace());
    let from_cache = ListOptions {
        version: "0".to_owned(),
        labels: match services.len() <= MAX_SELECTOR_BYTES {
            true => LabelSelector::parse(&format!("kubernetes.io/service-name in ({services})"))?,
            false => LabelSelector::default(),
        },
        ..ListOptions::default()
    };
    let slices = ctx.shared.deps.objects.list(&scope, &from_cache).await?;
    let is_this_pod = |endpoint: &&Value| {
        let mut addresses = endpoint["addresses"].as_array().into_iter().flatten();
        addresses.any(|address| pod_ips.iter().any(|pod_ips| address == pod_ips))
    };
    let endpoints = slices
        .items
        .iter()
        .flat_map(|slice| slice.list(&["endpoints"]));
    let serving = endpoints
        .filter(is_this_pod)
        .map(|endpoint| &endpoint["conditions"])
        .filter(|conditions| conditions["serving"] != false);
    Ok(serving.map(|conditions| conditions["ready"] != false).max())
}
