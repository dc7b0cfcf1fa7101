//! Pods that nobody will end any more: those of nodes that are gone, those deleted before they were placed,
//! and the oldest of the ended ones when they are too many.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Pod};
use orc_base::Time;

use crate::cache::{Cache, Change};
use crate::control::{Controller, pods};
use crate::object::{Facts, from_kube};
use crate::operation::{Action, Decision, Dependents, Guard};
use crate::reference::{Kind, Ref};

const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// How long an evicted replica stays for diagnosis. A memory leak would otherwise pile them up.
const KEEP_EVICTED: Duration = Duration::from_secs(3600);

/// The rule.
#[derive(Debug, Clone)]
pub struct PodGc {
    /// Ended pods that are kept.
    pub max_ended: usize,
}

impl Default for PodGc {
    fn default() -> Self {
        Self { max_ended: 12_500 }
    }
}

/// All ended pods, as a subject.
fn everyone() -> Ref {
    Ref::to::<Pod>("", "")
}

impl Controller for PodGc {
    fn name(&self) -> &'static str {
        "pod-garbage-collector"
    }

    fn concerns(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        match change.target.kind {
            own if own == Kind::of::<Pod>() => {
                // Trimming scans all pods, and only a terminated pod can make it necessary.
                let Ref {
                    namespace, name, ..
                } = &change.target;
                let pod = cache.pods.get(namespace, name);
                let trim = pod.filter(|pod| pods::has_ended(pod)).map(|_| everyone());
                [change.target.clone()].into_iter().chain(trim).collect()
            }
            own if own == Kind::of::<Node>() => {
                let pods = cache.pods_on(&change.target.name);
                pods.map(|pod| Ref::to::<Pod>(pod.namespace(), pod.name()))
                    .collect()
            }
            _ => Vec::new(),
        }
    }

    fn decide(&self, cache: &Cache, me: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        if *me == everyone() {
            self.trim(cache, &mut decision);
        } else if let Some(pod) = cache.pods.get(&me.namespace, &me.name) {
            if let Some(cause) = hopeless(cache, pod) {
                end(pod, &cause, &mut decision);
            } else if pods::is_evicted(pod)
                && !pods::is_ready(pod)
                && !pod.is_leaving()
                && pod
                    .controller()
                    .is_some_and(|owner| owner.kind == "ReplicaSet")
            {
                match evicted_at(pod).plus(KEEP_EVICTED) {
                    due if due > now => decision.look_again(due),
                    _ => decision.push(Action::delete(me.clone(), &**pod), "evicted and replaced"),
                }
            }
        }
        decision
    }
}

impl PodGc {
    fn trim(&self, cache: &Cache, decision: &mut Decision) {
        let ended = cache
            .pods
            .all()
            .filter(|pod| pods::has_ended(pod) && !pod.is_leaving());
        let mut ended: Vec<&Arc<Pod>> = ended.collect();
        if ended.len() <= self.max_ended {
            return;
        }
        ended.sort_by_key(|pod| (pod.created(), pod.name().to_owned()));
        for pod in &ended[..ended.len() - self.max_ended] {
            end(
                pod,
                &format!("more than {} terminated pods", self.max_ended),
                decision,
            );
        }
    }
}

/// Its containers may still be stopping, or be removed already, so this is its last change of a condition.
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

/// Why nobody will ever end this pod.
fn hopeless(cache: &Cache, pod: &Pod) -> Option<String> {
    let Some(name) = pods::node(pod) else {
        return pod
            .is_leaving()
            .then(|| "pod was never scheduled".to_owned());
    };
    let Some(node) = cache.nodes.get("", name) else {
        return Some(format!("node {name} no longer exists"));
    };
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_ref());
    let mut taints = taints.into_iter().flatten();
    let out = taints.any(|taint| taint.key == OUT_OF_SERVICE);
    (out && pod.is_leaving()).then(|| format!("node {name} is out of service"))
}

fn end(pod: &Pod, cause: &str, decision: &mut Decision) {
    let action = Action::Delete {
        target: Ref::to::<Pod>(pod.namespace(), pod.name()),
        guard: Guard::same(pod),
        grace_s: Some(0),
        dependents: Dependents::Background,
        disruption: None,
        gone: Vec::new(),
    };
    decision.push(action, cause);
}
