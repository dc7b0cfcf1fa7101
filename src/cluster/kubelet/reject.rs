//! Fails pods that this node will not run. Their workers then stop them, and their controllers replace them.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use orc_base::Result;
use orc_kube::kinds::POD;
use orc_kube::{FieldSelector, ListOptions, Patch, Scope, Subresource, Target, WriteOptions};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::pods::phase;
use serde_json::json;

use crate::desired::DesiredPod;
use crate::shared::Shared;

/// Slows down a controller that replaces the pod at once, on the same node.
const REJECT_DELAY: Duration = Duration::from_secs(1);

/// Sets the pod's phase to `Failed`, and records an event.
pub(crate) async fn fail(shared: &Shared, pod: &Pod, reason: &str, message: &str) -> Result<()> {
    let target =
        Target::new(&POD, pod.namespace(), pod.name()).with_subresource(Subresource::Status);
    let patch = Patch::Merge(json!({
        "metadata": { "uid": pod.uid() },
        "status": { "phase": "Failed", "reason": reason, "message": message },
    }));
    let options = WriteOptions::by("kubelet");
    shared.deps.objects.patch(&target, &patch, &options).await?;
    shared.record_event(pod, true, reason, message);
    Ok(())
}

/// Fails a pending pod whose host port is held by a running pod. That can happen because `nodeName` bypasses
/// the scheduler.
pub(crate) async fn on_port_conflict(shared: &Shared, desired: &DesiredPod) -> Result<()> {
    let ports = host_ports(desired.spec());
    if ports.is_empty()
        || desired.phase() != "Pending"
        || orc_kube::pod_rules::is_static(desired.pod.uid())
    {
        return Ok(());
    }
    let on_this_node = ListOptions {
        fields: FieldSelector::equal("spec.nodeName", &shared.deps.node),
        ..ListOptions::default()
    };
    for other in shared
        .deps
        .objects
        .list(&Scope::all(&POD), &on_this_node)
        .await?
        .items
    {
        let other: Pod = other.to()?;
        let is_running = other.uid() != desired.pod.uid()
            && phase(&other) == "Running"
            && !other.is_terminating();
        if is_running
            && other
                .spec
                .iter()
                .flat_map(host_ports)
                .any(|port| ports.contains(&port))
        {
            tokio::time::sleep(REJECT_DELAY).await;
            let message =
                "Pod was rejected: node(s) didn't have free ports for the requested pod ports";
            return fail(shared, &desired.pod, "NodePorts", message).await;
        }
    }
    Ok(())
}

fn host_ports(spec: &PodSpec) -> Vec<(i32, Option<&str>)> {
    let ports = spec
        .containers
        .iter()
        .flat_map(|container| container.ports.iter().flatten());
    ports
        .filter_map(|port| Some((port.host_port?, port.protocol.as_deref())))
        .collect()
}
