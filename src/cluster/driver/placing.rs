//! The scheduler's place in the driver: which pods wait, and when they are tried again.
//!
//! A pod that fits nowhere is tried again as soon as something changed that could help, and otherwise
//! rarely. One that waits for others (`after`) is looked at whenever one of its namespace gets on. The book
//! is kept up with every change of a pod, a node or a namespace.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use orc_base::Time;
use serde_json::json;

use crate::after;
use crate::cache::{Cache, Change};
use crate::control::conditions::{Conditions, Says, difference};
use crate::control::failover::running_predecessor;
use crate::object::Facts;
use crate::operation::{Action, EventSpec, Operation};
use crate::reference::{Kind, Ref};
use crate::sched::{Assignments, Demand, decide, preempt};
use crate::volume::{claims, placement};

/// The scheduler's name.
pub(crate) const NAME: &str = "default-scheduler";
/// Pods placed at once, at most.
const BATCH: usize = 256;
/// After how long a pod that fits nowhere is tried although nothing changed.
const RARELY: Duration = Duration::from_secs(60);
/// How long changes are gathered before pods that fitted nowhere are tried again.
const GATHER: Duration = Duration::from_millis(50);
/// After how long a pod is tried again whose binding was refused.
const REFUSED: Duration = Duration::from_millis(20);

/// The book and who waits.
#[derive(Debug)]
pub(crate) struct Placing {
    book: Assignments,
    /// By pod: when it is tried, and whether it fitted nowhere before.
    waiting: BTreeMap<Ref, (Time, bool)>,
    /// Those of them that wait for other services.
    held: BTreeSet<Ref>,
    seed: u64,
}

/// What was decided about a batch.
#[derive(Debug, Default)]
pub(crate) struct Placed {
    /// One for each pod that has a node now.
    pub(crate) bindings: Vec<Operation>,
    /// What is to be said of the others.
    pub(crate) tellings: Vec<Operation>,
}

impl Placing {
    /// Nothing is known and nobody waits.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            book: Assignments::new(),
            waiting: BTreeMap::new(),
            held: BTreeSet::new(),
            seed,
        }
    }

    /// Keeps the book, and wakes those whom a change could help.
    pub(crate) fn follow(&mut self, cache: &Cache, change: &Change, now: Time) {
        let target = &change.target;
        if target.kind == Kind::of::<Pod>() || target.kind == Kind::of::<Job>() {
            self.wake_held(&target.namespace, now);
        }
        if target.kind == Kind::of::<Pod>() {
            self.follow_pod(cache, change, now);
        } else if target.kind == Kind::of::<Node>() {
            match cache.nodes.get("", &target.name) {
                Some(node) => self.book.set_node(node),
                None => self.book.remove_node(&target.name),
            }
            self.wake(now);
        } else if claims::is_storage(target.kind) {
            self.wake(now);
        } else if target.kind == Kind::of::<Namespace>() {
            let labels = change.after.as_ref().map(|seen| seen.labels());
            self.book.set_namespace(&target.name, labels);
        }
    }

    fn follow_pod(&mut self, cache: &Cache, change: &Change, now: Time) {
        let target = &change.target;
        let uids: HashSet<&str> = change.both().map(|seen| seen.uid()).collect();
        let pod = cache.pods.get(&target.namespace, &target.name);
        let held: Vec<String> = uids
            .iter()
            .filter_map(|uid| self.book.node_of(uid).map(str::to_owned))
            .collect();
        for uid in uids {
            if pod.is_none_or(|pod| pod.uid() != uid) {
                self.book.remove_pod(uid);
            }
        }
        match pod {
            Some(pod) if waits(pod) => {
                self.waiting.entry(target.clone()).or_insert((now, false));
            }
            Some(pod) => {
                self.waiting.remove(target);
                self.book.set_pod(pod);
            }
            None => {
                self.waiting.remove(target);
                self.held.remove(target);
            }
        }
        let uid = pod.map(|pod| pod.uid()).unwrap_or_default();
        if !held.is_empty() && self.book.node_of(uid).is_none() {
            self.wake(now);
        } else if change
            .before
            .as_ref()
            .is_none_or(|seen| seen.node.is_none())
            && held.is_empty()
        {
            // Someone came whom another must be with.
            self.wake_affine(cache, now);
        }
    }

    /// Something became free.
    fn wake(&mut self, now: Time) {
        for (at, _) in self.waiting.values_mut().filter(|(_, failed)| *failed) {
            *at = (*at).min(now.plus(GATHER));
        }
    }

    /// Somebody got on whom others may wait for.
    fn wake_held(&mut self, namespace: &str, now: Time) {
        for target in self.held.iter().filter(|one| one.namespace == namespace) {
            if let Some((at, _)) = self.waiting.get_mut(target) {
                *at = (*at).min(now);
            }
        }
    }

    fn wake_affine(&mut self, cache: &Cache, now: Time) {
        for (target, (at, _)) in self.waiting.iter_mut().filter(|(_, (_, failed))| *failed) {
            let pod = cache.pods.get(&target.namespace, &target.name);
            let affinity = pod.and_then(|pod| pod.spec.as_ref()?.affinity.as_ref());
            if affinity.is_some_and(|affinity| affinity.pod_affinity.is_some()) {
                *at = (*at).min(now.plus(GATHER));
            }
        }
    }

    /// How many pods wait.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// When the next pod is tried.
    pub(crate) fn next(&self) -> Option<Time> {
        self.waiting.values().map(|(at, _)| *at).min()
    }

    /// The pods whose time has come.
    pub(crate) fn batch(&self, cache: &Cache, now: Time) -> Vec<Demand> {
        let due = self.waiting.iter().filter(|(_, (at, _))| *at <= now);
        let pods = due.filter_map(|(target, _)| cache.pods.get(&target.namespace, &target.name));
        let mut pods: Vec<_> = pods.collect();
        // The same order as the scheduler's, so that no batch leaves out who comes first.
        pods.sort_by_cached_key(|pod| {
            let priority = pod
                .spec
                .as_ref()
                .and_then(|spec| spec.priority)
                .unwrap_or(0);
            let path = (pod.namespace().to_owned(), pod.name().to_owned());
            (std::cmp::Reverse(priority), pod.created(), path)
        });
        pods.truncate(BATCH);
        pods.into_iter().map(|pod| Demand::of(pod)).collect()
    }

    /// Places a batch.
    pub(crate) fn decide(&mut self, cache: &Cache, batch: Vec<Demand>, now: Time) -> Placed {
        let mut placed = Placed::default();
        let batch = self.hold(cache, batch, now, &mut placed);
        let batch = self.with_volumes(cache, batch, now, &mut placed);
        for placement in decide(&mut self.book, batch, self.seed) {
            let demand = &placement.demand;
            let target = Ref::to::<Pod>(&demand.namespace, &demand.name);
            let note = |warning: bool, reason: &str, message: String| EventSpec {
                about: target.clone(),
                uid: demand.uid.clone(),
                warning,
                reason: reason.to_owned(),
                message,
            };
            match placement.outcome {
                Ok(chosen) => {
                    self.waiting.remove(&target);
                    let text =
                        format!("Successfully assigned {} to {}", demand.path(), chosen.node);
                    let pod = cache.pods.get(&demand.namespace, &demand.name);
                    let volumes = pod.map(|pod| placement::bind(cache, pod, &chosen.node));
                    let note = Some(note(false, "Scheduled", text));
                    let mut actions = vec![Action::Bind {
                        target,
                        uid: demand.uid.clone(),
                        node: chosen.node,
                    }];
                    actions.extend(volumes.into_iter().flatten());
                    placed.bindings.push(Operation {
                        cause: format!("best of {} feasible nodes", chosen.fitting),
                        note,
                        actions,
                    });
                }
                Err(refusal) => {
                    self.postpone(cache, demand, refusal, now, &mut placed);
                    self.preempt(cache, demand, &mut placed);
                }
            }
        }
        placed
    }

    /// Deletes pods of lower priority to make room, and keeps that room from others until the pod is tried again.
    fn preempt(&mut self, cache: &Cache, demand: &Arc<Demand>, placed: &mut Placed) {
        let spec = cache
            .pods
            .get(&demand.namespace, &demand.name)
            .and_then(|pod| pod.spec.as_ref());
        if spec.is_none_or(|spec| spec.preemption_policy.as_deref() == Some("Never")) {
            return;
        }
        let Some((node, victims)) = preempt::victims(&mut self.book, demand) else {
            return;
        };
        self.book.enter(demand.clone(), &node);
        let victims = victims.iter().filter(|victim| !victim.leaving);
        for pod in victims
            .filter_map(|victim| cache.pods.get(&victim.namespace, &victim.name))
            .filter(|pod| !waits(pod))
        {
            let target = Ref::to::<Pod>(pod.namespace(), pod.name());
            let cause = format!("Preempted by pod {} on node {node}", demand.uid);
            let note = Some(EventSpec::normal(
                &target,
                &**pod,
                "Preempted",
                cause.clone(),
            ));
            placed.tellings.push(Operation {
                actions: vec![Action::disrupt(target, &**pod, "PreemptionByScheduler")],
                cause,
                note,
            });
        }
    }

    /// Notes that a pod fits nowhere, and why.
    fn postpone(
        &mut self,
        cache: &Cache,
        demand: &Demand,
        why: String,
        now: Time,
        placed: &mut Placed,
    ) {
        let target = Ref::to::<Pod>(&demand.namespace, &demand.name);
        self.waiting
            .insert(target.clone(), (now.plus(RARELY), true));
        if let Some(action) = unplaced(cache, &target, "Unschedulable", &why, now) {
            let note = EventSpec {
                about: target,
                uid: demand.uid.clone(),
                warning: true,
                reason: "FailedScheduling".to_owned(),
                message: why.clone(),
            };
            placed.tellings.push(Operation {
                actions: vec![action],
                note: Some(note),
                cause: why,
            });
        }
    }

    /// Ties pods to the nodes of their volumes. Of those that share a volume without a node, one is
    /// placed now, and the others stay due until that binding is known.
    fn with_volumes(
        &mut self,
        cache: &Cache,
        batch: Vec<Demand>,
        now: Time,
        placed: &mut Placed,
    ) -> Vec<Demand> {
        let (mut ready, mut taken) = (Vec::new(), HashSet::new());
        for mut demand in batch {
            let Some(pod) = cache.pods.get(&demand.namespace, &demand.name) else {
                continue;
            };
            let unsettled = placement::unsettled(cache, pod);
            match placement::constrain(cache, pod, &mut demand) {
                Err(why) => self.postpone(cache, &demand, why, now, placed),
                Ok(()) if unsettled.iter().any(|volume| taken.contains(volume)) => {}
                Ok(()) => {
                    taken.extend(unsettled);
                    ready.push(demand);
                }
            }
        }
        ready
    }

    /// Keeps those back that wait for others, and says so. The answer is the rest.
    fn hold(
        &mut self,
        cache: &Cache,
        batch: Vec<Demand>,
        now: Time,
        placed: &mut Placed,
    ) -> Vec<Demand> {
        let mut free = Vec::new();
        for demand in batch {
            let target = Ref::to::<Pod>(&demand.namespace, &demand.name);
            let pod = cache.pods.get(&demand.namespace, &demand.name);
            let Some(why) = pod.and_then(|pod| {
                after::missing(cache, pod).or_else(|| running_predecessor(cache, pod))
            }) else {
                self.held.remove(&target);
                free.push(demand);
                continue;
            };
            self.waiting
                .insert(target.clone(), (now.plus(RARELY), false));
            let action = unplaced(cache, &target, "SchedulingGated", &why, now);
            self.held.insert(target);
            placed.tellings.extend(action.map(|action| Operation {
                actions: vec![action],
                note: None,
                cause: why,
            }));
        }
        free
    }

    /// Takes bindings back that were refused.
    pub(crate) fn refuse(&mut self, refused: &[Ref], now: Time) {
        for target in refused {
            self.waiting
                .insert(target.clone(), (now.plus(REFUSED), false));
        }
        let gone: Vec<Ref> = refused.to_vec();
        for target in gone {
            self.book.remove_named(&target.namespace, &target.name);
        }
    }
}

/// Whether a pod waits for this scheduler.
fn waits(pod: &Pod) -> bool {
    let Some(spec) = &pod.spec else { return false };
    let ours = spec
        .scheduler_name
        .as_deref()
        .is_none_or(|name| name.is_empty() || name == NAME);
    let gated = spec
        .scheduling_gates
        .as_ref()
        .is_some_and(|gates| !gates.is_empty());
    let bound = spec
        .node_name
        .as_deref()
        .is_some_and(|node| !node.is_empty());
    ours && !gated && !bound && crate::control::is_active(pod)
}

/// Says in a pod's status why it has no node; nothing when that is said already.
fn unplaced(cache: &Cache, target: &Ref, reason: &str, message: &str, now: Time) -> Option<Action> {
    let pod = cache.pods.get(&target.namespace, &target.name)?;
    let old = pod.status.clone().unwrap_or_default();
    let mut conditions = Conditions::of(old.conditions.as_ref());
    let says = Says {
        kind: "PodScheduled",
        status: "False",
        reason,
        message,
    };
    conditions.set(says, now);
    let status = difference(&old, json!({ "conditions": conditions.to_json() }))?;
    Some(Action::status(target.clone(), &**pod, status))
}
