//! The node lifecycle controller: detects unresponsive nodes, taints them, and evicts their pods.
//!
//! A node is alive while it renews its Lease. Renewals are timed by the leader's clock, never by the node's.
//! Missed heartbeats set `Ready=Unknown`, conditions become taints, the node's pods are marked not ready
//! immediately, and `NoExecute` taints evict pods when their tolerations expire.
//!
//! If no node is ready, the fault is assumed to be on the leader's side and no pod is evicted for it.
//! `failover.rs` decides which pods stay on an unresponsive node.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod, Taint, Toleration};
use orc_base::Time;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::conditions::{
    ConditionUpdate, Conditions, is_node_ready as is_ready, node_condition as condition,
};
use orc_reconcile::heartbeat::{MAX_MISSED_HEARTBEATS, NODE_LEASE_NAMESPACE};
use orc_reconcile::object::{ResourceExt, from_kube, to_kube};
use orc_reconcile::operation::{Action, Decision, EventSpec};
use orc_reconcile::pods;
use orc_reconcile::predicates::tolerated;
use orc_reconcile::reference::{Kind, Ref};
use orc_swarm::keys::DRAINED;
use serde_json::{Value, json};

use crate::control::disruption::covers;
use crate::control::failover::{NOT_READY, UNREACHABLE, movable_pods};
use crate::control::{Controller, relocation};

const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";
/// The conditions that cause a `NoSchedule` taint while they are `True`, with the taint's key.
const CONDITION_TAINTS: [(&str, &str); 4] = [
    ("MemoryPressure", "node.kubernetes.io/memory-pressure"),
    ("DiskPressure", "node.kubernetes.io/disk-pressure"),
    ("PIDPressure", "node.kubernetes.io/pid-pressure"),
    (
        "NetworkUnavailable",
        "node.kubernetes.io/network-unavailable",
    ),
];
/// The maximum number of pods evicted in one reconciliation.
const MAX_BURST: usize = 500;
/// How long a pod without a controller stays on an unresponsive node: Kubernetes' default toleration.
const BARE_POD_TOLERATION: Duration = Duration::from_secs(300);

/// The node lifecycle controller and its timeouts.
#[derive(Debug, Clone)]
pub struct NodeController {
    /// How long a node may go without a heartbeat.
    pub grace: Duration,
    /// How long pods without a matching toleration stay on a node that is not ready.
    pub evict_after: Duration,
}

impl NodeController {
    /// Derives the timeouts from the heartbeat interval.
    pub fn with_heartbeat(heartbeat: Duration) -> Self {
        Self {
            grace: heartbeat * MAX_MISSED_HEARTBEATS,
            evict_after: heartbeat,
        }
    }
}

impl Default for NodeController {
    fn default() -> Self {
        Self::with_heartbeat(Duration::from_secs(2))
    }
}

impl Controller for NodeController {
    fn name(&self) -> &'static str {
        "node-controller"
    }

    fn affected(&self, _: &Cache, change: &Change) -> Vec<Ref> {
        let node = |name: &str| Ref::new::<Node>("", name);
        match change.target.kind {
            kind if kind == Kind::of::<Node>() => vec![change.target.clone()],
            kind if kind == Kind::of::<Lease>()
                && change.target.namespace == NODE_LEASE_NAMESPACE =>
            {
                vec![node(&change.target.name)]
            }
            kind if kind == Kind::of::<Pod>() => {
                let nodes = change.after.iter().filter_map(|pod| pod.node.as_deref());
                nodes.map(node).collect()
            }
            _ => Vec::new(),
        }
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(node) = cache.nodes.get("", &object_ref.name) else {
            return decision;
        };
        self.check_heartbeat(cache, object_ref, node, now, &mut decision);
        if decision.operations.is_empty() {
            sync_taints(cache, object_ref, node, now, &mut decision);
        }
        if !is_ready(node) {
            mark_pods_not_ready(cache, node, now, &mut decision);
        }
        self.evict(cache, object_ref, node, now, &mut decision);
        decision
    }
}

impl NodeController {
    /// Sets the node's conditions to `Unknown` once its grace period has expired.
    fn check_heartbeat(
        &self,
        cache: &Cache,
        object_ref: &Ref,
        node: &Node,
        now: Time,
        decision: &mut Decision,
    ) {
        let Some(last_heartbeat) = cache.heartbeats.get(&object_ref.name) else {
            return;
        };
        let deadline = last_heartbeat.plus(self.grace);
        if now < deadline {
            decision.schedule_requeue(deadline);
            return;
        }
        let old = node
            .status
            .as_ref()
            .and_then(|status| status.conditions.as_ref());
        let mut conditions = Conditions::new(old);
        let never_reported = conditions.get("Ready").is_null();
        let (reason, message) = match never_reported {
            true => (
                "NodeStatusNeverUpdated",
                "Kubelet never posted node status.",
            ),
            false => ("NodeStatusUnknown", "Kubelet stopped posting node status."),
        };
        let mut changed = false;
        for kind in ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"] {
            if conditions.get(kind)["status"] != "Unknown" {
                changed |= conditions.set(
                    ConditionUpdate {
                        kind,
                        status: "Unknown",
                        reason,
                        message,
                    },
                    now,
                );
            }
        }
        if changed {
            let status = json!({ "conditions": conditions.to_json() });
            let action = Action::status(object_ref.clone(), node, status);
            let cause = format!("no heartbeat for {}s", now.since(*last_heartbeat).as_secs());
            let text = format!("Node {} status is now: NodeNotReady", object_ref.name);
            decision.push_with_event(
                action,
                cause,
                node_event(object_ref, node, "NodeNotReady", text),
            );
        }
    }

    /// Evicts the pods whose toleration of a `NoExecute` taint has expired.
    fn evict(
        &self,
        cache: &Cache,
        object_ref: &Ref,
        node: &Node,
        now: Time,
        decision: &mut Decision,
    ) {
        let no_execute: Vec<&Taint> = taints(node).filter(|t| t.effect == "NoExecute").collect();
        if no_execute.is_empty() {
            return;
        }
        let all_nodes_down = cache.nodes.all().all(|node| !is_ready(node));
        let mut due = Vec::new();
        for pod in cache.pods_on(&object_ref.name) {
            let is_drained = no_execute.iter().all(|taint| taint.key == DRAINED);
            if pod.is_terminating()
                || pods::is_terminated(pod)
                || is_drained && relocation::handles_drain(cache, pod)
            {
                continue;
            }
            let evictions = no_execute.iter().filter_map(|taint| {
                let is_readiness_taint = matches!(taint.key.as_str(), NOT_READY | UNREACHABLE);
                match is_readiness_taint && all_nodes_down {
                    true => None,
                    false => self
                        .eviction_time(pod, taint, is_readiness_taint, now)
                        .map(|evict_at| (evict_at, *taint)),
                }
            });
            let Some((evict_at, taint)) = evictions.min_by_key(|(evict_at, _)| *evict_at) else {
                continue;
            };
            if now < evict_at {
                decision.schedule_requeue(evict_at);
            } else {
                due.push((&**pod, taint, is_failover(pod, &no_execute)));
            }
        }
        let failing_over = due.iter().filter(|(.., is_failover)| *is_failover);
        let movable = movable_pods(cache, &Vec::from_iter(failing_over.map(|(pod, ..)| *pod)));
        let mut budget = MAX_BURST;
        for (pod, taint, is_failover) in due {
            if is_failover && !movable.contains(pod.uid()) {
                decision.schedule_requeue(now.plus(self.grace));
            } else if budget > 0 {
                budget -= 1;
                let target = Ref::new::<Pod>(pod.namespace(), pod.name());
                let text = format!(
                    "Marking for deletion Pod {}/{}",
                    pod.namespace(),
                    pod.name()
                );
                let event = EventSpec {
                    involved: target.clone(),
                    uid: pod.uid().to_owned(),
                    warning: false,
                    reason: "TaintManagerEviction".to_owned(),
                    message: text,
                };
                let cause = format!("{} has taint {}", object_ref.name, taint.key);
                let has_budget = cache
                    .disruption_budgets
                    .in_namespace(pod.namespace())
                    .any(|budget| covers(budget, pod.labels()));
                if taint.key == DRAINED && has_budget {
                    decision.push_with_event(
                        Action::Evict {
                            target,
                            uid: pod.uid().to_owned(),
                        },
                        cause,
                        event,
                    );
                    decision.schedule_requeue(now.plus(Duration::from_secs(1)));
                } else {
                    let action = Action::disrupt(target, pod, "DeletionByTaintManager");
                    decision.push_with_event(action, cause, event);
                }
            }
        }
        if budget == 0 {
            decision.schedule_requeue(now);
        }
    }

    /// When a taint evicts the pod. `None` if the pod tolerates it indefinitely.
    fn eviction_time(
        &self,
        pod: &Pod,
        taint: &Taint,
        is_readiness_taint: bool,
        now: Time,
    ) -> Option<Time> {
        let added = taint.time_added.as_ref().map(from_kube);
        let Some(toleration) = toleration(pod, taint) else {
            let wait = match (is_readiness_taint, pod.controller()) {
                (true, Some(_)) => self.evict_after,
                (true, None) => BARE_POD_TOLERATION,
                (false, _) => Duration::ZERO,
            };
            return Some(added.unwrap_or(Time::EPOCH).plus(wait));
        };
        let seconds = u64::try_from(toleration.toleration_seconds?).unwrap_or(0);
        let since = added.unwrap_or(now).max(arrived_at(pod));
        Some(since.plus(Duration::from_secs(seconds)))
    }
}

/// The toleration that decides how long a pod stays: the first that matches.
fn toleration<'p>(pod: &'p Pod, taint: &Taint) -> Option<&'p Toleration> {
    let mut all = pod.spec.as_ref()?.tolerations.iter().flatten();
    all.find(|toleration| tolerated(toleration, taint))
}

/// When the pod was bound to its node.
fn arrived_at(pod: &Pod) -> Time {
    let mut conditions = pod.status.iter().flat_map(|s| &s.conditions).flatten();
    conditions
        .find(|condition| condition.type_ == "PodScheduled")
        .and_then(|condition| condition.last_transition_time.as_ref())
        .map_or_else(|| pod.created(), from_kube)
}

/// Whether the eviction would be only a failover: it is required neither by an operator's taint nor by the
/// pod's own `tolerationSeconds`.
fn is_failover(pod: &Pod, taints: &[&Taint]) -> bool {
    pod.controller().is_some()
        && taints.iter().all(|taint| match toleration(pod, taint) {
            Some(toleration) => toleration.toleration_seconds.is_none(),
            None => matches!(taint.key.as_str(), NOT_READY | UNREACHABLE),
        })
}

fn taints(node: &Node) -> impl Iterator<Item = &Taint> {
    let spec = node.spec.as_ref();
    spec.and_then(|spec| spec.taints.as_ref())
        .into_iter()
        .flatten()
}

/// Updates the node's taints to match its conditions, and dates those whose tolerations can expire.
fn sync_taints(cache: &Cache, object_ref: &Ref, node: &Node, now: Time, decision: &mut Decision) {
    let mut due: Vec<(&str, &str)> = Vec::new();
    match condition(node, "Ready") {
        Some("False") => due.extend([(NOT_READY, "NoSchedule"), (NOT_READY, "NoExecute")]),
        Some("True") => {}
        // Also covers a node that has never reported its status.
        _ => due.extend([(UNREACHABLE, "NoSchedule"), (UNREACHABLE, "NoExecute")]),
    }
    for (kind, key) in CONDITION_TAINTS {
        if condition(node, kind) == Some("True") {
            due.push((key, "NoSchedule"));
        }
    }
    if node
        .spec
        .as_ref()
        .is_some_and(|spec| spec.unschedulable == Some(true))
    {
        due.push((UNSCHEDULABLE, "NoSchedule"));
    }
    let is_managed = |taint: &Taint| {
        let is_readiness = matches!(taint.key.as_str(), NOT_READY | UNREACHABLE);
        let pressure = CONDITION_TAINTS.iter().any(|(_, key)| *key == taint.key);
        let has_managed_effect =
            taint.effect == "NoSchedule" || taint.effect == "NoExecute" && is_readiness;
        has_managed_effect && (is_readiness || pressure || taint.key == UNSCHEDULABLE)
    };
    let matches_taint =
        |taint: &Taint, key: &str, effect: &str| taint.key == key && taint.effect == effect;
    let is_retained = |taint: &&Taint| {
        !is_managed(taint)
            || due
                .iter()
                .any(|(key, effect)| matches_taint(taint, key, effect))
    };
    // `kubectl taint` sets no time, and the countdown must survive a change of leader.
    let needs_time = |taint: &Taint| {
        taint.effect == "NoExecute"
            && taint.time_added.is_none()
            && cache.pods_on(node.name()).any(|pod| {
                toleration(pod, taint).is_some_and(|found| found.toleration_seconds.is_some())
            })
    };
    let dated = |taint: &Taint| {
        let mut value = json!(taint);
        if needs_time(taint) {
            value["timeAdded"] = json!(to_kube(now));
        }
        value
    };
    let mut desired: Vec<Value> = taints(node).filter(is_retained).map(dated).collect();
    let kept = desired.len();
    for (key, effect) in &due {
        if !taints(node).any(|taint| matches_taint(taint, key, effect)) {
            desired.push(json!({ "key": key, "effect": effect, "timeAdded": to_kube(now) }));
        }
    }
    if kept != taints(node).count() || desired.len() != kept || taints(node).any(needs_time) {
        let patch = json!({ "spec": { "taints": desired } });
        decision.push(
            Action::patch(object_ref.clone(), node, patch),
            "node state changed",
        );
    }
}

/// Marks the pods of an unready node as not ready, so that they receive no traffic.
fn mark_pods_not_ready(cache: &Cache, node: &Node, now: Time, decision: &mut Decision) {
    for pod in cache.pods_on(node.name()).filter(|pod| pods::is_ready(pod)) {
        let old = pod
            .status
            .as_ref()
            .and_then(|status| status.conditions.as_ref());
        let mut conditions = Conditions::new(old);
        let not_ready = ConditionUpdate {
            kind: "Ready",
            status: "False",
            reason: "NodeNotReady",
            message: "Node is not ready",
        };
        conditions.set(not_ready, now);
        let target = Ref::new::<Pod>(pod.namespace(), pod.name());
        let status = json!({ "conditions": conditions.to_json() });
        let cause = format!("{} is not ready", node.name());
        let message = not_ready.message.to_owned();
        let event = EventSpec::warning(&target, &**pod, not_ready.reason, message);
        decision.push_with_event(Action::status(target, &**pod, status), cause, event);
    }
}

fn node_event(object_ref: &Ref, node: &Node, reason: &str, message: String) -> EventSpec {
    EventSpec {
        involved: object_ref.clone(),
        uid: node.uid().to_owned(),
        warning: false,
        reason: reason.to_owned(),
        message,
    }
}
