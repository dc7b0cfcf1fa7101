//! The ReplicaSet controller, which also handles ReplicationControllers: maintains the desired number of
//! pods.
//!
//! Terminated and terminating pods do not count. New pods get deterministic names, so a repeated decision
//! creates no duplicates. Each pod also gets the lowest free slot number.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{Pod, ReplicationController};
use orc_base::Time;
use orc_kube::selector;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::conditions::{ConditionUpdate, Conditions};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision};
use orc_reconcile::reference::{Kind, Ref};
use orc_reconcile::volume::mounts::{has_slot_volumes, may_have_volumes};
use orc_reconcile::{names, pods, slots};
use orc_swarm::keys::{LAYERS_NODE, MOVED_FROM, SLOT};
use serde_json::json;

use crate::control::Controller;
use crate::control::ownership::{claim_objects, controller_reference, orphan_labels};
use crate::control::workload::{created_event, delete_pod, status_patch};
use crate::control::{failover, kept_layers};

/// The annotation with the replica count of the owning Deployment.
pub(crate) const DESIRED_REPLICAS: &str = "deployment.kubernetes.io/desired-replicas";
const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";
/// The maximum number of pods created or deleted in one reconciliation.
const MAX_BURST: usize = 500;
/// How soon a set checks again whether another one has freed a slot.
const SLOT_RETRY: Duration = Duration::from_millis(100);

/// The controller for one of the two kinds.
#[derive(Debug, PartialEq)]
pub struct ReplicaSetController(Kind);

impl ReplicaSetController {
    /// The controller for ReplicaSets.
    pub const REPLICA_SETS: Self = Self(Kind::of::<ReplicaSet>());
    /// The controller for ReplicationControllers.
    pub const REPLICATION_CONTROLLERS: Self = Self(Kind::of::<ReplicationController>());
}

impl Controller for ReplicaSetController {
    fn name(&self) -> &'static str {
        match *self == Self::REPLICA_SETS {
            true => "replicaset-controller",
            false => "replication-controller",
        }
    }

    fn affected(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        let kind = self.0;
        match change.target.kind {
            changed if changed == kind => vec![change.target.clone()],
            pod if pod == Kind::of::<Pod>() => {
                let owners = owners_of(change, kind);
                let namespace = &change.target.namespace;
                let adopters = orphan_labels(change).into_iter().flat_map(|labels| {
                    let sets = cache.replica_sets_of_kind(kind).in_namespace(namespace);
                    sets.filter(|set| selects(set, labels))
                        .map(|set| Ref {
                            kind,
                            namespace: namespace.clone(),
                            name: set.name().to_owned(),
                        })
                        .collect::<Vec<_>>()
                });
                owners.into_iter().chain(adopters).collect()
            }
            _ => Vec::new(),
        }
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(set) = cache
            .replica_sets_of_kind(self.0)
            .get(&object_ref.namespace, &object_ref.name)
        else {
            return decision;
        };
        let Some(spec) = &set.spec else {
            return decision;
        };
        let candidates = cache.owned_or_orphan_pods(set.uid(), &object_ref.namespace);
        let is_replica = |pod: &Pod| pods::is_active(pod) || pods::is_retained(pod);
        let candidates = candidates.filter(|pod| is_replica(pod) || pod.controller().is_some());
        let owned = claim_objects(
            object_ref,
            &**set,
            &spec.selector,
            candidates,
            &mut decision,
        );
        let (active, inactive): (Vec<_>, Vec<_>) =
            owned.into_iter().partition(|pod| is_replica(pod));
        let terminating = inactive
            .iter()
            .filter(|pod| !pods::is_terminated(pod))
            .count();
        let create_error = cache.create_errors.get(&(self.name(), object_ref.clone()));
        // A refused write aborts the rest of the decision, so a known failure is reported first.
        if create_error.is_some() {
            sync_status(
                object_ref,
                set,
                &active,
                (terminating, create_error),
                now,
                &mut decision,
            );
        }
        let lacks_pods = active.len() < usize::try_from(desired_replicas(set)).unwrap_or(0);
        if lacks_pods && awaits_free_slot(cache, object_ref, set) {
            decision.schedule_requeue(now.plus(SLOT_RETRY));
        } else if lacks_pods && let Some(until) = kept_layers::awaited_until(cache, &inactive, now)
        {
            decision.schedule_requeue(until);
        } else if !set.is_terminating() {
            let (mut replaced, staying): (Vec<_>, Vec<_>) = active
                .iter()
                .copied()
                .partition(|pod| pods::is_relocating(pod));
            replaced.extend(&inactive);
            scale(cache, object_ref, set, &staying, &replaced, &mut decision);
        }
        if create_error.is_none() {
            sync_status(
                object_ref,
                set,
                &active,
                (terminating, None),
                now,
                &mut decision,
            );
        }
        decision
    }
}

/// The object's owners of this kind, before and after the change.
pub(crate) fn owners_of(change: &Change, kind: Kind) -> Vec<Ref> {
    let owners = change
        .states()
        .flat_map(|metadata| metadata.meta.owner_references.iter().flatten());
    let mut found: Vec<Ref> = owners
        .filter(|owner| owner.kind == kind.name && owner.api_version == kind.api_version())
        .map(|owner| Ref {
            kind,
            namespace: change.target.namespace.clone(),
            name: owner.name.clone(),
        })
        .collect();
    found.dedup();
    found
}

fn selects(set: &ReplicaSet, labels: &selector::Labels) -> bool {
    let spec = set.spec.as_ref();
    spec.is_some_and(|spec| selector::matches(&spec.selector, labels))
}

pub fn desired_replicas(set: &ReplicaSet) -> i32 {
    set.spec
        .as_ref()
        .and_then(|spec| spec.replicas)
        .unwrap_or(1)
}

/// The replicas of all sets of its Deployment together.
fn slot_count(set: &ReplicaSet) -> u64 {
    let desired = set
        .annotations()
        .get(DESIRED_REPLICAS)
        .and_then(|text| text.parse().ok());
    desired.unwrap_or(u64::try_from(desired_replicas(set)).unwrap_or(0))
}

/// Whether a set of the same Deployment has yet to delete pods with volumes. A pod created before
/// that could get the slot, and so the volumes, of one that keeps running.
fn awaits_free_slot(cache: &Cache, object_ref: &Ref, set: &ReplicaSet) -> bool {
    let mut counts: HashMap<&str, i32> = HashMap::new();
    let all_pods = sibling_pods(cache, object_ref, set).into_iter();
    for owner in all_pods
        .filter(|pod| may_have_volumes(&***pod) && !pods::is_relocating(pod))
        .filter_map(|pod| pod.controller())
    {
        *counts.entry(&owner.name).or_default() += 1;
    }
    counts.into_iter().any(|(name, count)| {
        let other = cache
            .replica_sets_of_kind(object_ref.kind)
            .get(&object_ref.namespace, name);
        other.is_some_and(|other| !other.is_terminating() && count > desired_replicas(other))
    })
}

fn scale(
    cache: &Cache,
    object_ref: &Ref,
    set: &ReplicaSet,
    active: &[&Arc<Pod>],
    inactive: &[&Arc<Pod>],
    decision: &mut Decision,
) {
    let desired = usize::try_from(desired_replicas(set)).unwrap_or(0);
    let current = active.len();
    if current < desired {
        create(
            cache,
            object_ref,
            set,
            active,
            inactive,
            (desired - current).min(MAX_BURST),
            decision,
        );
    }
    let excess = current.saturating_sub(desired).min(MAX_BURST);
    let leaving = surplus(cache, object_ref, set, active, excess);
    kept_layers::sync(cache, (object_ref, set), active, &leaving, decision);
    for pod in leaving {
        let cause = format!("{current} active, {desired} desired");
        delete_pod(object_ref, set, pod, &cause, decision);
    }
}

fn create(
    cache: &Cache,
    object_ref: &Ref,
    set: &ReplicaSet,
    active: &[&Arc<Pod>],
    inactive: &[&Arc<Pod>],
    count: usize,
    decision: &mut Decision,
) {
    let desired = desired_replicas(set);
    let template = set.spec.as_ref().and_then(|spec| spec.template.as_ref());
    let Some(template) = template else { return };
    let owner = controller_reference(object_ref, set);
    let mut free_slots = slots::free_slots(
        active,
        &sibling_pods(cache, object_ref, set),
        slot_count(set),
    );
    let layers = kept_layers::nodes(set);
    let taken = |name: &str| cache.pods.get(&object_ref.namespace, name).is_some();
    for name in names::unused(&object_ref.name, &names::seed(set), count, taken) {
        let target = Ref::new::<Pod>(&object_ref.namespace, &name);
        let prefix = format!("{}-", object_ref.name);
        let mut object = pods::from_template(template, &target, &prefix, &owner);
        if let Some(slot) = free_slots.next() {
            object["metadata"]["annotations"][SLOT.name] = json!(slot.to_string());
            if let Some(node) = layers.get(&slot) {
                object["metadata"]["annotations"][LAYERS_NODE] = json!(node);
            }
            if let Some(reason) = failover::moved_from(cache, inactive, slot) {
                object["metadata"]["annotations"][MOVED_FROM] = json!(reason);
            }
        }
        let event = created_event(object_ref, set, &name);
        let cause = format!("{count} of {desired} missing");
        decision.push_with_event(Action::Create { target, object }, cause, event);
    }
}

/// The `count` pods to delete first.
pub(super) fn surplus<'p>(
    cache: &Cache,
    object_ref: &Ref,
    set: &ReplicaSet,
    active: &[&'p Arc<Pod>],
    count: usize,
) -> Vec<&'p Arc<Pod>> {
    if count == 0 {
        return Vec::new();
    }
    let mut per_node: HashMap<&str, usize> = HashMap::new();
    let all_pods = sibling_pods(cache, object_ref, set);
    for pod in &all_pods {
        if let Some(node) = pods::node(pod) {
            *per_node.entry(node).or_default() += 1;
        }
    }
    let siblings = |pod: &Pod| {
        let node = pods::node(pod).unwrap_or_default();
        per_node.get(node).copied().unwrap_or(0)
    };
    let mut ranked: Vec<&Arc<Pod>> = active.to_vec();
    // Among ready pods, prefer one whose slot another pod has taken over, unless the user has ranked them.
    let duplicates = slots::duplicated(&all_pods);
    let has_costs = active
        .iter()
        .any(|pod| pod.annotations().contains_key(DELETION_COST));
    ranked.sort_by_cached_key(|pod| {
        let has_unique_slot = has_costs || !duplicates.contains(&slots::pod_slot(pod));
        // The remaining slots keep their data, and an update continues with the same ones.
        let keeps_slot = !has_slot_volumes(pod) || slots::pod_slot(pod) <= slot_count(set);
        (
            keeps_slot,
            pods::is_ready(pod),
            has_unique_slot,
            pods::deletion_rank(pod, siblings(pod)),
        )
    });
    ranked.truncate(count);
    ranked
}

/// The active pods of all ReplicaSets with the same owner, that is, both the old and the new pods of a
/// rollout.
fn sibling_pods<'w>(cache: &'w Cache, object_ref: &Ref, set: &'w ReplicaSet) -> Vec<&'w Arc<Pod>> {
    let owner = set.controller().map(|owner| owner.uid.as_str());
    let sets = cache.replica_sets_of_kind(object_ref.kind);
    let siblings = owner.into_iter().flat_map(|uid| {
        cache
            .dependents(uid)
            .filter(|other| {
                other.kind == object_ref.kind && other.namespace == object_ref.namespace
            })
            .filter_map(|other| Some(&**sets.get(&other.namespace, &other.name)?))
            .filter(move |other| other.is_controlled_by(uid))
    });
    siblings
        .chain(owner.is_none().then_some(set))
        .flat_map(|set| cache.dependents(set.uid()))
        .filter_map(|target| cache.pods.get(&target.namespace, &target.name))
        .filter(|pod| pods::is_active(pod))
        .collect()
}

fn sync_status(
    object_ref: &Ref,
    set: &ReplicaSet,
    active: &[&Arc<Pod>],
    (terminating, create_error): (usize, Option<&String>),
    now: Time,
    decision: &mut Decision,
) {
    let spec = set.spec.clone().unwrap_or_default();
    let template = spec
        .template
        .and_then(|t| t.metadata)
        .and_then(|m| m.labels);
    let template = template.unwrap_or_default();
    let labelled = active.iter().filter(|pod| {
        let labels = pod.labels();
        template
            .iter()
            .all(|(key, value)| labels.get(key) == Some(value))
    });
    let min_ready = spec.min_ready_seconds.unwrap_or(0);
    let times = active
        .iter()
        .filter_map(|pod| pods::available_at(pod, min_ready));
    let (available, upcoming): (Vec<Time>, Vec<Time>) = times.partition(|at| *at <= now);
    let succeeded = active
        .iter()
        .filter(|pod| pods::is_retained_success(pod))
        .count();
    if let Some(first) = upcoming.into_iter().min() {
        decision.schedule_requeue(first);
    }
    let mut conditions = Conditions::new(
        set.status
            .as_ref()
            .and_then(|status| status.conditions.as_ref()),
    );
    let kind = "ReplicaFailure";
    let excess = active
        .len()
        .cmp(&usize::try_from(desired_replicas(set)).unwrap_or(0));
    match create_error.filter(|_| excess.is_ne()) {
        Some(message) => {
            let reason = if excess.is_lt() {
                "FailedCreate"
            } else {
                "FailedDelete"
            };
            conditions.set(
                ConditionUpdate {
                    kind,
                    status: "True",
                    reason,
                    message,
                },
                now,
            );
        }
        None => conditions.remove(kind),
    }
    let mut desired = json!({
        "conditions": conditions.to_json(),
        "replicas": active.len(),
        "fullyLabeledReplicas": labelled.count(),
        "readyReplicas": active.iter().filter(|pod| pods::is_ready(pod)).count(),
        "availableReplicas": available.len() + succeeded,
        "observedGeneration": set.generation(),
    });
    if object_ref.kind == Kind::of::<ReplicaSet>() {
        desired["terminatingReplicas"] = terminating.into();
    }
    if let Some(status) = status_patch(&set.status, desired, &["terminatingReplicas"]) {
        decision.push(
            Action::status(object_ref.clone(), set, status),
            "pods changed",
        );
    }
}
