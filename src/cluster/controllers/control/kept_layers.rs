//! Lets the tasks of a stopped Compose service keep their files, as containers on one host do.
//!
//! A stopped service has no pods. Each node keeps the writable layers of the pods that it removes, and the
//! ReplicaSet remembers the node of each slot until that slot has a pod again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::Pod;
use orc_base::Time;
use orc_host::swarm::KEEPS_LAYERS;
use orc_kube::annotation::or_warn;
use orc_reconcile::cache::Cache;
use orc_reconcile::conditions::is_node_ready;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::object::from_kube;
use orc_reconcile::operation::{Action, Decision, PatchSubresource, Preconditions};
use orc_reconcile::reference::Ref;
use orc_reconcile::{pods, slots};
use orc_swarm::keys::{KEPT_LAYERS, LAYERS_NODE};
use serde_json::json;

/// Bounds the size of the annotation.
const MAX_SLOTS: u64 = 2000;
/// How long after its grace period a node may take to remove a pod.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);

/// The node that has the layers of each slot.
pub(super) fn nodes(set: &ReplicaSet) -> BTreeMap<u64, String> {
    or_warn(KEPT_LAYERS.get(set)).unwrap_or_default()
}

/// Records the layers of the pods in `leaving` if the service is being stopped, and forgets those that the pods in
/// `active` have taken over. Must precede the deletions.
pub(super) fn sync(
    cache: &Cache,
    (object_ref, set): (&Ref, &ReplicaSet),
    active: &[&Arc<Pod>],
    leaving: &[&Arc<Pod>],
    decision: &mut Decision,
) {
    let is_stopped = set
        .controller()
        .and_then(|owner| cache.deployments.get(set.namespace(), &owner.name))
        .is_some_and(|deployment| deployment.labels().contains_key(KEEPS_LAYERS));
    let before = nodes(set);
    let mut after = before.clone();
    if is_stopped {
        for pod in leaving {
            let slot = slots::pod_slot(pod);
            let expected = pod.annotations().get(LAYERS_NODE).map(String::as_str);
            if let Some(node) = pods::node(pod).or(expected).filter(|_| slot <= MAX_SLOTS) {
                after.insert(slot, node.to_owned());
            }
        }
    } else if !before.is_empty() {
        for pod in active {
            after.remove(&slots::pod_slot(pod));
        }
    }
    if after != before {
        let value = (!after.is_empty()).then(|| KEPT_LAYERS.encode(&after));
        let patch = json!({ "metadata": { "annotations": { KEPT_LAYERS.name: value } } });
        let action = Action::patch(object_ref.clone(), set, patch);
        decision.push(action, "kept layers changed");
    }
    for pod in leaving.iter().filter(|_| is_stopped) {
        let action = Action::Patch {
            target: Ref::new::<Pod>(pod.namespace(), pod.name()),
            subresource: PatchSubresource::Main,
            preconditions: Preconditions::same_uid(&***pod),
            patch: json!({ "metadata": { "annotations": { KEEPS_LAYERS: "true" } } }),
        };
        decision.push(action, "the service is stopped");
    }
}

/// Until when new pods wait for a node that has yet to remove one of `inactive`, and so to keep its layers.
pub(super) fn awaited_until(cache: &Cache, inactive: &[&Arc<Pod>], now: Time) -> Option<Time> {
    inactive
        .iter()
        .filter(|pod| pod.annotations().contains_key(KEEPS_LAYERS))
        .filter(|pod| {
            pods::node(pod)
                .and_then(|node| cache.nodes.get("", node))
                .is_some_and(|node| is_node_ready(node))
        })
        .filter_map(|pod| pod.metadata.deletion_timestamp.as_ref())
        .map(|deadline| from_kube(deadline).plus(REMOVAL_TIMEOUT))
        .filter(|until| *until > now)
        .min()
}
