//! The pod garbage collector: deletes the pods of removed nodes, terminating pods that were never scheduled,
//! and the oldest terminated pods above a limit.
//!
//! A pod that has not ended is marked `Failed` first, because a finalizer may keep it, and no node will report it.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Pod};
use orc_base::Time;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::conditions::{ConditionUpdate, Conditions, is_node_ready};
use orc_reconcile::object::{ResourceExt, from_kube};
use orc_reconcile::operation::{Action, Decision, DeletionPropagation, Preconditions};
use orc_reconcile::pods;
use orc_reconcile::reference::{Kind, Ref};
use serde_json::json;

use crate::control::Controller;

const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// How long an evicted replica is kept for diagnosis. Without a limit, a memory leak would accumulate them.
const EVICTED_POD_TTL: Duration = Duration::from_secs(3600);
/// How long a pod that was created with the name of an unknown node waits for that node to register.
const NODE_QUARANTINE: Duration = Duration::from_secs(40);

/// The pod garbage collector.
#[derive(Debug, Clone)]
pub struct PodGc {
    /// The maximum number of terminated pods to keep.
    pub max_terminated: usize,
}

impl Default for PodGc {
    fn default() -> Self {
        Self {
            max_terminated: 12_500,
        }
    }
}

/// A sentinel work queue key that stands for all terminated pods.
fn all_terminated_pods() -> Ref {
    Ref::new::<Pod>("", "")
}

impl Controller for PodGc {
    fn name(&self) -> &'static str {
        "pod-garbage-collector"
    }

    fn affected(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        match change.target.kind {
            kind if kind == Kind::of::<Pod>() => {
                // Trimming scans all pods, and only a terminated pod can make it necessary.
                let Ref {
                    namespace, name, ..
                } = &change.target;
                let pod = cache.pods.get(namespace, name);
                let trim = pod
                    .filter(|pod| pods::is_terminated(pod))
                    .map(|_| all_terminated_pods());
                [change.target.clone()].into_iter().chain(trim).collect()
            }
            kind if kind == Kind::of::<Node>() => {
                let pods = cache.pods_on(&change.target.name);
                pods.map(|pod| Ref::new::<Pod>(pod.namespace(), pod.name()))
                    .collect()
            }
            _ => Vec::new(),
        }
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        if *object_ref == all_terminated_pods() {
            self.trim(cache, &mut decision);
        } else if let Some(pod) = cache.pods.get(&object_ref.namespace, &object_ref.name) {
            if let Some(node) = pods::node(pod).filter(|node| cache.nodes.get("", node).is_none()) {
                let due = pod.created().plus(NODE_QUARANTINE);
                if now < due && awaits_node(pod) {
                    decision.schedule_requeue(due);
                } else {
                    let cause = format!("node {node} no longer exists");
                    force_delete(pod, Some(disrupted(pod, now)), &cause, &mut decision);
                }
            } else if let Some(cause) = stuck_reason(cache, pod) {
                force_delete(pod, None, &cause, &mut decision);
            } else if pods::is_evicted(pod)
                && !pods::is_ready(pod)
                && !pod.is_terminating()
                && pod
                    .controller()
                    .is_some_and(|owner| owner.kind == "ReplicaSet")
            {
                match evicted_at(pod).plus(EVICTED_POD_TTL) {
                    due if due > now => decision.schedule_requeue(due),
                    _ => decision.push(
                        Action::delete(object_ref.clone(), &**pod),
                        "evicted and replaced",
                    ),
                }
            }
        }
        decision
    }
}

impl PodGc {
    fn trim(&self, cache: &Cache, decision: &mut Decision) {
        let terminated = cache
            .pods
            .all()
            .filter(|pod| pods::is_terminated(pod) && !pod.is_terminating());
        let mut terminated: Vec<&Arc<Pod>> = terminated.collect();
        if terminated.len() <= self.max_terminated {
            return;
        }
        terminated
            .sort_by_key(|pod| (!pods::is_evicted(pod), pod.created(), pod.name().to_owned()));
        for pod in &terminated[..terminated.len() - self.max_terminated] {
            force_delete(
                pod,
                None,
                &format!("more than {} terminated pods", self.max_terminated),
                decision,
            );
        }
    }
}

/// The time of the pod's last condition change. Container states are of no use here: the containers may still
/// be stopping, or already be removed.
fn evicted_at(pod: &Pod) -> Time {
    let conditions = pod
        .status
        .iter()
        .flat_map(|status| &status.conditions)
        .flatten();
    let changes = conditions.filter_map(|condition| condition.last_transition_time.as_ref());
    changes
        .map(from_kube)
        .max()
        .unwrap_or_else(|| pod.created())
}

/// Whether neither the scheduler nor a node has seen the pod.
fn awaits_node(pod: &Pod) -> bool {
    let conditions = pod.status.as_ref().and_then(|s| s.conditions.as_ref());
    pods::is_active(pod) && conditions.is_none_or(Vec::is_empty)
}

/// The conditions of a pod whose node is gone.
fn disrupted(pod: &Pod, now: Time) -> Conditions {
    let mut conditions = Conditions::new(pod.status.as_ref().and_then(|s| s.conditions.as_ref()));
    let condition = ConditionUpdate {
        kind: "DisruptionTarget",
        status: "True",
        reason: "DeletionByPodGC",
        message: "PodGC: node no longer exists",
    };
    conditions.set(condition, now);
    conditions
}

/// Why no node will ever finish deleting this pod, if that is so.
fn stuck_reason(cache: &Cache, pod: &Pod) -> Option<String> {
    if !pod.is_terminating() {
        return None;
    }
    let Some(name) = pods::node(pod) else {
        return Some("pod was never scheduled".to_owned());
    };
    let node = cache.nodes.get("", name)?;
    (is_out_of_service(node) && !is_node_ready(node))
        .then(|| format!("node {name} is out of service"))
}

/// Whether an administrator has confirmed that the node is off.
pub(super) fn is_out_of_service(node: &Node) -> bool {
    node.spec
        .iter()
        .flat_map(|spec| &spec.taints)
        .flatten()
        .any(|taint| taint.key == OUT_OF_SERVICE)
}

fn force_delete(pod: &Pod, conditions: Option<Conditions>, cause: &str, decision: &mut Decision) {
    let target = Ref::new::<Pod>(pod.namespace(), pod.name());
    if !pods::is_terminated(pod) {
        let mut status = json!({ "phase": "Failed" });
        if let Some(conditions) = conditions {
            status["conditions"] = conditions.to_json();
        }
        decision.push(Action::status(target.clone(), pod, status), cause);
    }
    let action = Action::Delete {
        target,
        preconditions: Preconditions::same_uid(pod),
        grace_seconds: Some(0),
        propagation: DeletionPropagation::Background,
        disruption: None,
        absent_owners: Vec::new(),
    };
    decision.push(action, cause);
}
