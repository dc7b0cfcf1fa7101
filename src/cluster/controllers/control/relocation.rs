//! Moves a service's tasks off a drained node, and rebalances replicas that share a node.
//!
//! Both follow the service's update policy. With `start-first`, a pod is marked as relocating: its ReplicaSet
//! then creates a replacement, and the pod is deleted once that is available. A task with volumes never runs
//! at the same time as its replacement.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::{Node, Pod};
use orc_base::Time;
use orc_host::container::Mount;
use orc_host::swarm::ServiceSpec;
use orc_kube::Object;
use orc_kube::annotation::or_warn;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::conditions::is_node_ready;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision};
use orc_reconcile::reference::{Kind, Ref};
use orc_reconcile::templates;
use orc_reconcile::volume::mounts;
use orc_reconcile::{pods, slots};
use orc_scheduler::volume::placement::pod_info_with_volumes;
use orc_scheduler::{Assignments, decide};
use orc_swarm::keys::{APPLIED, DRAINED, RELOCATING, SERVICE};
use orc_swarm::lower::strategy::default_policy;
use orc_swarm_api::applied::Applied;
use serde_json::json;

use crate::control::Controller;
use crate::control::disruption::covers;
use crate::control::replica_set::{desired_replicas, owners_of};

/// How long a replacement may take to become available. Then a drain continues, and rebalancing gives up.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(600);
/// How long all replicas must have been ready before one moves for balance.
const MIN_STABLE_TIME: Duration = Duration::from_secs(10);

/// Reconciles the ReplicaSets of services.
#[derive(Debug, Default)]
pub struct RelocationController;

impl Controller for RelocationController {
    fn name(&self) -> &'static str {
        "relocation-controller"
    }

    fn affected(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        if change.target.kind == Kind::of::<Node>() {
            let sets = cache
                .replica_sets
                .all()
                .filter(|set| desired_replicas(set) > 0 && set.labels().contains_key(SERVICE));
            sets.map(|set| Ref::new::<ReplicaSet>(set.namespace(), set.name()))
                .collect()
        } else if !change
            .states()
            .any(|metadata| metadata.labels().contains_key(SERVICE))
        {
            Vec::new()
        } else if change.target.kind == Kind::of::<ReplicaSet>() {
            vec![change.target.clone()]
        } else {
            owners_of(change, Kind::of::<ReplicaSet>())
        }
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(set) = cache
            .replica_sets
            .get(&object_ref.namespace, &object_ref.name)
        else {
            return decision;
        };
        let owned = cache
            .dependents(set.uid())
            .filter_map(|pod| cache.pods.get(&pod.namespace, &pod.name));
        let owned = owned
            .map(|pod| &**pod)
            .filter(|pod| pods::is_active(pod) || pods::is_retained(pod));
        let (relocating, staying) = owned.partition(|pod| pods::is_relocating(pod));
        let replicas = Replicas {
            cache,
            set,
            relocating,
            staying,
            now,
        };
        replicas.finish(&mut decision);
        if decision.operations.is_empty() {
            replicas.drain(&mut decision);
        }
        if decision.operations.is_empty() {
            replicas.rebalance(&mut decision);
        }
        decision
    }
}

/// Whether this controller drains a pod, instead of the node controller.
pub(super) fn handles_drain(cache: &Cache, pod: &Pod) -> bool {
    let set = pod
        .controller()
        .and_then(|owner| cache.replica_sets.get(pod.namespace(), &owner.name));
    let mut budgets = cache.disruption_budgets.in_namespace(pod.namespace());
    pod.labels().contains_key(SERVICE)
        && !budgets.any(|budget| covers(budget, pod.labels()))
        && set.and_then(|set| service(cache, set)).is_some_and(|spec| {
            spec.is_compose() || spec.update.is_some_and(|policy| policy.start_first)
        })
}

fn owner<'c>(cache: &'c Cache, set: &ReplicaSet) -> Option<&'c Deployment> {
    Some(
        cache
            .deployments
            .get(set.namespace(), &set.controller()?.name)?,
    )
}

fn service(cache: &Cache, set: &ReplicaSet) -> Option<ServiceSpec> {
    let workload = Object::from_typed(owner(cache, set)?).ok()?;
    Some(or_warn(Applied::from_annotation(&workload, APPLIED))?.spec)
}

/// The pods of one ReplicaSet.
struct Replicas<'c> {
    cache: &'c Cache,
    set: &'c ReplicaSet,
    relocating: Vec<&'c Pod>,
    staying: Vec<&'c Pod>,
    now: Time,
}

impl Replicas<'_> {
    /// Deletes the relocating pods that are no longer needed.
    fn finish(&self, decision: &mut Decision) {
        for pod in &self.relocating {
            let replacement = self
                .staying
                .iter()
                .find(|other| slots::pod_slot(other) == slots::pod_slot(pod));
            let is_replaced = replacement.map_or(self.missing() == 0, |other| {
                self.is_available(other, decision)
            });
            let since = or_warn(RELOCATING.get(*pod)).unwrap_or(Time::EPOCH);
            if is_replaced || !pods::is_ready(pod) {
                decision.push(evict(pod), "replaced on another node");
            } else if self.has_passed(since.plus(REPLACEMENT_TIMEOUT), decision) {
                let action = if self.is_drained(pod) {
                    evict(pod)
                } else {
                    set_relocating(pod, None)
                };
                decision.push(action, "its replacement did not become available");
            }
        }
    }

    fn drain(&self, decision: &mut Decision) {
        let (drained, others): (Vec<&Pod>, Vec<&Pod>) = self
            .staying
            .iter()
            .partition(|pod| pods::is_active(pod) && self.is_drained(pod));
        if !drained
            .first()
            .is_some_and(|pod| handles_drain(self.cache, pod))
        {
            return;
        }
        let policy = service(self.cache, self.set)
            .and_then(|spec| spec.update)
            .unwrap_or_else(default_policy);
        let starting = others.iter().filter(|pod| {
            !self.is_available(pod, decision)
                && !self.has_passed(pod.created().plus(REPLACEMENT_TIMEOUT), decision)
        });
        let mut in_flight = (starting.count() + self.missing()) as u64;
        let mut assignments = Assignments::from_cache(self.cache);
        for pod in drained {
            // There is no point in waiting for a task that is not ready, or that no other node can run.
            if !pods::is_ready(pod) || self.destination(pod, &mut assignments).is_none() {
                decision.push(evict(pod), "its node is drained");
            } else if policy.parallelism == 0 || in_flight < policy.parallelism {
                in_flight += 1;
                decision.push(self.replace(pod, policy.start_first), "its node is drained");
            }
        }
    }

    /// Moves one replica from the fullest node, if the scheduler would put it on one that has at least two fewer.
    fn rebalance(&self, decision: &mut Decision) -> Option<()> {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for pod in &self.staying {
            *counts.entry(pods::node(pod)?).or_default() += 1;
        }
        let count = |node: &str| counts.get(node).copied().unwrap_or(0);
        let pod = self
            .staying
            .iter()
            .max_by_key(|pod| (pods::node(pod).map(count), slots::pod_slot(pod)))?;
        let max_count = count(pods::node(pod)?);
        let is_better = |node: &str| count(node) + 1 < max_count;
        let is_due = self
            .cache
            .nodes
            .all()
            .any(|node| is_better(node.name()) && is_node_ready(node))
            && self.is_stable(decision)
            && !mounts::has_data(self.cache, pod)
            && handles_drain(self.cache, pod);
        let spec = is_due
            .then(|| service(self.cache, self.set))?
            .filter(is_safe_to_move)?;
        let node = self.destination(pod, &mut Assignments::from_cache(self.cache))?;
        let start_first = spec.update.is_some_and(|policy| policy.start_first);
        is_better(&node).then(|| {
            decision.push(
                self.replace(pod, start_first),
                format!("{max_count} replicas share its node"),
            );
        })
    }

    /// Whether all replicas have been serving for a while, and no update is in progress.
    fn is_stable(&self, decision: &mut Decision) -> bool {
        let is_complete = |owner: &Deployment| {
            let replicas = owner.spec.as_ref().and_then(|spec| spec.replicas);
            templates::is_newest(owner, self.set)
                && replicas == i32::try_from(self.staying.len()).ok()
        };
        self.relocating.is_empty()
            && owner(self.cache, self.set).is_some_and(is_complete)
            && self.staying.iter().all(|pod| {
                self.is_available(pod, decision)
                    && pods::ready_since(pod)
                        .is_some_and(|since| self.has_passed(since.plus(MIN_STABLE_TIME), decision))
            })
    }

    /// The node on which the scheduler would place a replacement while the pod still runs.
    fn destination(&self, pod: &Pod, assignments: &mut Assignments) -> Option<String> {
        let mut pod_info = pod_info_with_volumes(self.cache, pod).ok()?;
        pod_info.uid.push_str("/replacement");
        let chosen = decide(assignments, vec![pod_info], 0).pop()?.outcome.ok()?;
        Some(chosen.node)
    }

    fn replace(&self, pod: &Pod, start_first: bool) -> Action {
        if start_first && !mounts::has_data(self.cache, pod) {
            set_relocating(pod, Some(self.now))
        } else {
            evict(pod)
        }
    }

    /// How many pods the ReplicaSet has yet to create.
    fn missing(&self) -> usize {
        usize::try_from(desired_replicas(self.set))
            .unwrap_or(0)
            .saturating_sub(self.staying.len())
    }

    fn is_available(&self, pod: &Pod, decision: &mut Decision) -> bool {
        let delay = self
            .set
            .spec
            .as_ref()
            .and_then(|spec| spec.min_ready_seconds);
        let at = pods::available_at(pod, delay.unwrap_or(0));
        pods::is_retained_success(pod) || at.is_some_and(|at| self.has_passed(at, decision))
    }

    fn is_drained(&self, pod: &Pod) -> bool {
        let node = pods::node(pod).and_then(|name| self.cache.nodes.get("", name));
        let taints = node.and_then(|node| node.spec.as_ref()?.taints.as_ref());
        taints.is_some_and(|taints| taints.iter().any(|taint| taint.key == DRAINED))
    }

    /// If `time` is in the future, also schedules a reconciliation for then.
    fn has_passed(&self, time: Time, decision: &mut Decision) -> bool {
        if time > self.now {
            decision.schedule_requeue(time);
        }
        time <= self.now
    }
}

/// Whether a move drops no requests and leaves no data behind. Without a health check, a replacement would
/// receive requests before it listens.
fn is_safe_to_move(spec: &ServiceSpec) -> bool {
    let check = spec.task.container.healthcheck.as_ref();
    let mut mounts = spec.containers().flat_map(|task| &task.container.mounts);
    spec.is_compose()
        && check
            .and_then(|check| check.test.first())
            .is_some_and(|kind| kind != "NONE")
        && !mounts.any(|mount| {
            matches!(
                mount,
                Mount::Bind {
                    read_only: false,
                    ..
                } | Mount::Volume {
                    read_only: false,
                    ..
                }
            )
        })
}

fn evict(pod: &Pod) -> Action {
    Action::delete(Ref::new::<Pod>(pod.namespace(), pod.name()), pod)
}

fn set_relocating(pod: &Pod, since: Option<Time>) -> Action {
    let patch = json!({ "metadata": { "annotations": { RELOCATING: since.map(|time| time.to_string()) } } });
    Action::patch(Ref::new::<Pod>(pod.namespace(), pod.name()), pod, patch)
}
