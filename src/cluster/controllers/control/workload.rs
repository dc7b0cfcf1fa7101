//! What the controllers of workloads share: their pods' Events, and status patches.

use k8s_openapi::api::core::v1::Pod;
use orc_reconcile::conditions::diff_patch;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision, EventSpec};
use orc_reconcile::reference::Ref;
use orc_swarm::keys::SERVICE;
use serde::Serialize;
use serde_json::{Value, json};

/// Whether the workload runs a Swarm or Compose service. Those follow Docker where Kubernetes differs.
pub(super) fn is_service(workload: &impl ResourceExt) -> bool {
    workload.labels().contains_key(SERVICE)
}

/// The Event of a ReplicaSet, DaemonSet or Job for a pod that it created.
pub(super) fn created_event(owner_ref: &Ref, owner: &impl ResourceExt, pod: &str) -> EventSpec {
    let message = format!("Created pod: {pod}");
    EventSpec::normal(owner_ref, owner, "SuccessfulCreate", message)
}

/// Deletes a pod of a ReplicaSet, DaemonSet or Job, and records the Event.
pub(super) fn delete_pod(
    owner_ref: &Ref,
    owner: &impl ResourceExt,
    pod: &Pod,
    cause: &str,
    decision: &mut Decision,
) {
    let message = format!("Deleted pod: {}", pod.name());
    let event = EventSpec::normal(owner_ref, owner, "SuccessfulDelete", message);
    let target = Ref::new::<Pod>(pod.namespace(), pod.name());
    decision.push_with_event(Action::delete(target, pod), cause, event);
}

/// Records an Event once the operations before it have succeeded.
pub(super) fn record(event: EventSpec, decision: &mut Decision) {
    decision.operations.push(super::notice::notice(event));
}

/// Like [`diff_patch`], for a status in which clients distinguish an empty value from an absent one. The fields
/// in `explicit` go along with any other change, but cause no write for being absent.
pub(super) fn status_patch(
    old: &impl Serialize,
    mut desired: Value,
    explicit: &[&str],
) -> Option<Value> {
    let old = json!(old);
    let mut absent = Vec::new();
    for field in explicit.iter().filter(|field| old[**field].is_null()) {
        if [json!(0), json!(""), json!({})].contains(&desired[*field]) {
            absent.push((*field, desired[*field].take()));
        }
    }
    let mut patch = diff_patch(&old, desired)?;
    for (field, value) in absent {
        patch[field] = value;
    }
    Some(patch)
}
