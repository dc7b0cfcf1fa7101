//! The scheduling queue: tracks pending pods and when to retry them, and turns scheduler results into
//! operations.
//!
//! An unschedulable pod is retried as soon as a change could help it, and otherwise only occasionally. A pod
//! that waits for dependencies is retried whenever a pod or Job in its namespace changes. The scheduler cache
//! is updated with every change of a pod, node or namespace.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use orc_base::Time;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::conditions::{ConditionUpdate, Conditions, diff_patch};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, EventSpec, Operation};
use orc_reconcile::reference::{Kind, Ref};
use orc_reconcile::volume::claims;
use orc_scheduler::SCHEDULER_NAME;
use orc_scheduler::depends_on;
use orc_scheduler::volume::{claim_placement, placement};
use orc_scheduler::{Assignments, PodInfo, decide, preempt};
use serde_json::json;

use crate::control::failover::running_predecessor;

/// The maximum number of pods scheduled in one batch.
const MAX_BATCH: usize = 256;
/// When an unschedulable pod is retried even though nothing has changed.
const UNSCHEDULABLE_RETRY: Duration = Duration::from_secs(60);
/// How long changes are collected before unschedulable pods are retried.
const REQUEUE_DEBOUNCE: Duration = Duration::from_millis(50);
/// When a pod is retried after its binding was rejected.
const BIND_RETRY_DELAY: Duration = Duration::from_millis(20);

/// The scheduler cache and the pending pods.
#[derive(Debug)]
pub(crate) struct SchedulingQueue {
    assignments: Assignments,
    /// By pod: the time of the next attempt, and whether it was unschedulable.
    pending: BTreeMap<Ref, (Time, bool)>,
    /// The pending pods that wait for other services.
    gated: BTreeSet<Ref>,
    seed: u64,
}

/// The result of scheduling a batch.
#[derive(Debug, Default)]
pub(crate) struct BatchResult {
    /// One for each pod that was assigned a node.
    pub(crate) bindings: Vec<Operation>,
    /// Status updates for the other pods, and preemptions.
    pub(crate) updates: Vec<Operation>,
}

impl SchedulingQueue {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            assignments: Assignments::new(),
            pending: BTreeMap::new(),
            gated: BTreeSet::new(),
            seed,
        }
    }

    /// Updates the scheduler cache, and requeues the pods that the change could help.
    pub(crate) fn on_change(&mut self, cache: &Cache, change: &Change, now: Time) {
        let target = &change.target;
        if target.kind == Kind::of::<Pod>() || target.kind == Kind::of::<Job>() {
            self.requeue_gated(&target.namespace, now);
        }
        if target.kind == Kind::of::<Pod>() {
            self.on_pod_change(cache, change, now);
        } else if target.kind == Kind::of::<Node>() {
            match cache.nodes.get("", &target.name) {
                Some(node) => self.assignments.set_node(node),
                None => self.assignments.remove_node(&target.name),
            }
            self.requeue_unschedulable(now);
        } else if claims::is_storage(target.kind) {
            self.requeue_unschedulable(now);
        } else if target.kind == Kind::of::<Namespace>() {
            let labels = change.after.as_ref().map(|metadata| metadata.labels());
            self.assignments.set_namespace(&target.name, labels);
        }
    }

    fn on_pod_change(&mut self, cache: &Cache, change: &Change, now: Time) {
        let target = &change.target;
        let uids: HashSet<&str> = change.states().map(|metadata| metadata.uid()).collect();
        let pod = cache.pods.get(&target.namespace, &target.name);
        let assigned_nodes: Vec<String> = uids
            .iter()
            .filter_map(|uid| self.assignments.node_of(uid).map(str::to_owned))
            .collect();
        for uid in uids {
            if pod.is_none_or(|pod| pod.uid() != uid) {
                self.assignments.remove_pod(uid);
            }
        }
        match pod {
            Some(pod) if needs_scheduling(pod) => {
                self.pending.entry(target.clone()).or_insert((now, false));
            }
            Some(pod) => {
                self.pending.remove(target);
                self.assignments.set_pod(pod);
            }
            None => {
                self.pending.remove(target);
                self.gated.remove(target);
            }
        }
        let uid = pod.map(|pod| pod.uid()).unwrap_or_default();
        if !assigned_nodes.is_empty() && self.assignments.node_of(uid).is_none() {
            self.requeue_unschedulable(now);
        } else if change
            .before
            .as_ref()
            .is_none_or(|metadata| metadata.node.is_none())
            && assigned_nodes.is_empty()
        {
            // A new pod may satisfy another pod's affinity.
            self.requeue_with_affinity(cache, now);
        }
    }

    /// Requeues the unschedulable pods, because resources may have become available.
    fn requeue_unschedulable(&mut self, now: Time) {
        for (at, _) in self.pending.values_mut().filter(|(_, failed)| *failed) {
            *at = (*at).min(now.plus(REQUEUE_DEBOUNCE));
        }
    }

    /// Requeues the namespace's gated pods, because a dependency may have progressed.
    fn requeue_gated(&mut self, namespace: &str, now: Time) {
        for target in self
            .gated
            .iter()
            .filter(|gated_pod| gated_pod.namespace == namespace)
        {
            if let Some((at, _)) = self.pending.get_mut(target) {
                *at = (*at).min(now);
            }
        }
    }

    fn requeue_with_affinity(&mut self, cache: &Cache, now: Time) {
        for (target, (at, _)) in self.pending.iter_mut().filter(|(_, (_, failed))| *failed) {
            let pod = cache.pods.get(&target.namespace, &target.name);
            let affinity = pod.and_then(|pod| pod.spec.as_ref()?.affinity.as_ref());
            if affinity.is_some_and(|affinity| affinity.pod_affinity.is_some()) {
                *at = (*at).min(now.plus(REQUEUE_DEBOUNCE));
            }
        }
    }

    pub(crate) fn pending(&self) -> usize {
        self.pending.len()
    }

    /// The time of the next attempt.
    pub(crate) fn next_due(&self) -> Option<Time> {
        self.pending.values().map(|(at, _)| *at).min()
    }

    /// The pods that are due for an attempt.
    pub(crate) fn batch(&self, cache: &Cache, now: Time) -> Vec<PodInfo> {
        let due = self.pending.iter().filter(|(_, (at, _))| *at <= now);
        let pods = due.filter_map(|(target, _)| cache.pods.get(&target.namespace, &target.name));
        let mut pods: Vec<_> = pods.collect();
        // Uses the scheduler's order, so that truncating the batch never drops a pod that comes first.
        pods.sort_by_cached_key(|pod| {
            let priority = pod
                .spec
                .as_ref()
                .and_then(|spec| spec.priority)
                .unwrap_or(0);
            let path = (pod.namespace().to_owned(), pod.name().to_owned());
            (std::cmp::Reverse(priority), pod.created(), path)
        });
        pods.truncate(MAX_BATCH);
        pods.into_iter().map(|pod| PodInfo::new(pod)).collect()
    }

    pub(crate) fn schedule(
        &mut self,
        cache: &Cache,
        batch: Vec<PodInfo>,
        now: Time,
    ) -> BatchResult {
        let mut result = BatchResult::default();
        let batch = self.filter_gated(cache, batch, now, &mut result);
        let batch = self.constrain_by_volumes(cache, batch, now, &mut result);
        for placement in decide(&mut self.assignments, batch, self.seed) {
            let pod_info = &placement.pod_info;
            let target = Ref::new::<Pod>(&pod_info.namespace, &pod_info.name);
            let event = |warning: bool, reason: &str, message: String| EventSpec {
                involved: target.clone(),
                uid: pod_info.uid.clone(),
                warning,
                reason: reason.to_owned(),
                message,
            };
            match placement.outcome {
                Ok(chosen) => {
                    let pod = cache.pods.get(&pod_info.namespace, &pod_info.name);
                    let actions =
                        pod.map(|pod| claim_placement::select_node(cache, pod, &chosen.node));
                    if let Some(actions) = actions.filter(|actions| !actions.is_empty()) {
                        // The pod keeps its room on the node until it is scheduled again.
                        self.pending
                            .insert(target, (now.plus(UNSCHEDULABLE_RETRY), true));
                        result.updates.push(Operation {
                            actions,
                            cause: format!("pod {} fits on the node", pod_info.name),
                            event: None,
                        });
                        continue;
                    }
                    self.pending.remove(&target);
                    let text = format!(
                        "Successfully assigned {} to {}",
                        pod_info.namespaced_name(),
                        chosen.node
                    );
                    let volumes = pod.map(|pod| placement::bind(cache, pod, &chosen.node));
                    let event = Some(event(false, "Scheduled", text));
                    let mut actions = vec![Action::Bind {
                        target,
                        uid: pod_info.uid.clone(),
                        node: chosen.node,
                    }];
                    actions.extend(volumes.into_iter().flatten());
                    result.bindings.push(Operation {
                        cause: format!("best of {} feasible nodes", chosen.feasible),
                        event,
                        actions,
                    });
                }
                Err(reason) => {
                    self.mark_unschedulable(cache, pod_info, reason, now, &mut result);
                    self.preempt(cache, pod_info, &mut result);
                }
            }
        }
        result
    }

    /// Deletes pods of lower priority to make room, and reserves that room until the pod is retried.
    fn preempt(&mut self, cache: &Cache, pod_info: &Arc<PodInfo>, result: &mut BatchResult) {
        let spec = cache
            .pods
            .get(&pod_info.namespace, &pod_info.name)
            .and_then(|pod| pod.spec.as_ref());
        if spec.is_none_or(|spec| spec.preemption_policy.as_deref() == Some("Never")) {
            return;
        }
        let Some((node, victims)) = preempt::victims(&mut self.assignments, pod_info) else {
            return;
        };
        self.assignments.assign(pod_info.clone(), &node);
        let victims = victims.iter().filter(|victim| !victim.terminating);
        for pod in victims
            .filter_map(|victim| cache.pods.get(&victim.namespace, &victim.name))
            .filter(|pod| !needs_scheduling(pod))
        {
            let target = Ref::new::<Pod>(pod.namespace(), pod.name());
            let cause = format!("Preempted by pod {} on node {node}", pod_info.uid);
            let event = Some(EventSpec::normal(
                &target,
                &**pod,
                "Preempted",
                cause.clone(),
            ));
            result.updates.push(Operation {
                actions: vec![Action::disrupt(target, &**pod, "PreemptionByScheduler")],
                cause,
                event,
            });
        }
    }

    /// Marks a pod as unschedulable, and records the reason.
    fn mark_unschedulable(
        &mut self,
        cache: &Cache,
        pod_info: &PodInfo,
        reason: String,
        now: Time,
        result: &mut BatchResult,
    ) {
        let target = Ref::new::<Pod>(&pod_info.namespace, &pod_info.name);
        self.pending
            .insert(target.clone(), (now.plus(UNSCHEDULABLE_RETRY), true));
        if let Some(action) = set_not_scheduled(cache, &target, "Unschedulable", &reason, now) {
            let event = EventSpec {
                involved: target,
                uid: pod_info.uid.clone(),
                warning: true,
                reason: "FailedScheduling".to_owned(),
                message: reason.clone(),
            };
            result.updates.push(Operation {
                actions: vec![action],
                event: Some(event),
                cause: reason,
            });
        }
    }

    /// Constrains pods to the nodes of their volumes. Of the pods that share a volume without a node, one is
    /// scheduled now, and the others stay due until that binding is known.
    fn constrain_by_volumes(
        &mut self,
        cache: &Cache,
        batch: Vec<PodInfo>,
        now: Time,
        result: &mut BatchResult,
    ) -> Vec<PodInfo> {
        let (mut ready, mut taken) = (Vec::new(), HashSet::new());
        for mut pod_info in batch {
            let Some(pod) = cache.pods.get(&pod_info.namespace, &pod_info.name) else {
                continue;
            };
            let unsettled = placement::contended_volumes(cache, pod);
            match placement::constrain(cache, pod, &mut pod_info) {
                Err(reason) => self.mark_unschedulable(cache, &pod_info, reason, now, result),
                Ok(()) if unsettled.iter().any(|volume| taken.contains(volume)) => {}
                Ok(()) => {
                    taken.extend(unsettled);
                    ready.push(pod_info);
                }
            }
        }
        ready
    }

    /// Holds back the pods that wait for others and sets `SchedulingGated` on them. Returns the rest.
    fn filter_gated(
        &mut self,
        cache: &Cache,
        batch: Vec<PodInfo>,
        now: Time,
        result: &mut BatchResult,
    ) -> Vec<PodInfo> {
        let mut ready = Vec::new();
        for pod_info in batch {
            let target = Ref::new::<Pod>(&pod_info.namespace, &pod_info.name);
            let pod = cache.pods.get(&pod_info.namespace, &pod_info.name);
            let Some(reason) = pod.and_then(|pod| {
                depends_on::unmet_dependencies(cache, pod)
                    .or_else(|| running_predecessor(cache, pod))
            }) else {
                self.gated.remove(&target);
                ready.push(pod_info);
                continue;
            };
            self.pending
                .insert(target.clone(), (now.plus(UNSCHEDULABLE_RETRY), false));
            let action = set_not_scheduled(cache, &target, "SchedulingGated", &reason, now);
            self.gated.insert(target);
            result.updates.extend(action.map(|action| Operation {
                actions: vec![action],
                event: None,
                cause: reason,
            }));
        }
        ready
    }

    /// Reverts the assumed placement of pods whose binding was rejected, and requeues them.
    pub(crate) fn revert_bindings(&mut self, rejected: &[Ref], now: Time) {
        for target in rejected {
            self.pending
                .insert(target.clone(), (now.plus(BIND_RETRY_DELAY), false));
        }
        let reverted: Vec<Ref> = rejected.to_vec();
        for target in reverted {
            self.assignments
                .remove_named(&target.namespace, &target.name);
        }
    }
}

/// Whether a pod is waiting for this scheduler.
fn needs_scheduling(pod: &Pod) -> bool {
    let Some(spec) = &pod.spec else { return false };
    let ours = spec
        .scheduler_name
        .as_deref()
        .is_none_or(|name| name.is_empty() || name == SCHEDULER_NAME);
    let gated = spec
        .scheduling_gates
        .as_ref()
        .is_some_and(|gates| !gates.is_empty());
    let bound = spec
        .node_name
        .as_deref()
        .is_some_and(|node| !node.is_empty());
    ours && !gated && !bound && orc_reconcile::pods::is_active(pod)
}

/// Sets the pod's `PodScheduled` condition to false. `None` if it is already up to date.
fn set_not_scheduled(
    cache: &Cache,
    target: &Ref,
    reason: &str,
    message: &str,
    now: Time,
) -> Option<Action> {
    let pod = cache.pods.get(&target.namespace, &target.name)?;
    let old = pod.status.clone().unwrap_or_default();
    let mut conditions = Conditions::new(old.conditions.as_ref());
    let condition = ConditionUpdate {
        kind: "PodScheduled",
        status: "False",
        reason,
        message,
    };
    conditions.set(condition, now);
    let status = diff_patch(&old, json!({ "conditions": conditions.to_json() }))?;
    Some(Action::status(target.clone(), &**pod, status))
}
