//! Fails pods that this node will not run. Their workers then stop them, and their controllers replace them.

use k8s_openapi::api::core::v1::Pod;
use orc_base::Result;
use orc_kube::kinds::POD;
use orc_kube::{Patch, Subresource, Target, WriteOptions, format_time};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::pods::EVICTED;
use serde_json::{Value, json};

use crate::admission::Rejection;
use crate::shared::Shared;

/// Fails a pod through its own fault, and records an event.
pub(crate) async fn fail(shared: &Shared, pod: &Pod, reason: &str, message: &str) -> Result<()> {
    write(shared, pod, reason, message, json!({ "message": message })).await
}

/// Fails a pod because the node is short of a resource. A Job's failure policy recognizes that by the condition.
pub(crate) async fn evict(shared: &Shared, pod: &Pod, message: &str) -> Result<()> {
    let condition = json!({
        "type": "DisruptionTarget",
        "status": "True",
        "reason": "TerminationByKubelet",
        "message": message,
        "observedGeneration": pod.generation(),
        "lastTransitionTime": format_time(shared.now()),
    });
    let status = json!({ "message": message, "conditions": [condition] });
    write(shared, pod, EVICTED, message, status).await
}

/// Fails a pod that was not admitted.
pub(crate) async fn reject(shared: &Shared, pod: &Pod, rejection: &Rejection) -> Result<()> {
    let Rejection { reason, message } = rejection;
    let status = json!({
        "message": format!("Pod was rejected: {message}"),
        "conditions": null,
        "startTime": format_time(shared.now()),
        "observedGeneration": pod.generation(),
    });
    write(shared, pod, reason, message, status).await
}

async fn write(
    shared: &Shared,
    pod: &Pod,
    reason: &str,
    event_message: &str,
    mut status: Value,
) -> Result<()> {
    (status["phase"], status["reason"]) = ("Failed".into(), reason.into());
    let target =
        Target::new(&POD, pod.namespace(), pod.name()).with_subresource(Subresource::Status);
    let patch = Patch::Strategic(json!({ "metadata": { "uid": pod.uid() }, "status": status }));
    let options = WriteOptions::by("kubelet");
    shared.deps.objects.patch(&target, &patch, &options).await?;
    shared.record_event(pod, true, reason, event_message);
    Ok(())
}
