//! Replica sets: as many pods as wanted, no more and no fewer. Replication controllers are the same under an
//! older name.
//!
//! Pods that have ended or are on their way out do not count. New pods take the first names that are free,
//! so a decision that is made twice makes nothing twice. Each has a number, the lowest that is free.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{Pod, ReplicationController};
use orc_base::Time;
use orc_kube::selector;
use serde_json::json;

use crate::cache::{Cache, Change};
use crate::control::Controller;
use crate::control::claim::{claim, reference};
use crate::control::conditions::{Conditions, Says, difference};
use crate::control::{failover, names, pods, slots};
use crate::object::Facts;
use crate::operation::{Action, Decision, EventSpec};
use crate::reference::{Kind, Ref};
use crate::volume::mounts::{has_slot_volumes, may_have_volumes};
use orc_swarm::keys::{MOVED_FROM, SLOT};

/// Of a set under a deployment: how many replicas all its sets have together.
pub(crate) const DESIRED: &str = "deployment.kubernetes.io/desired-replicas";
/// Pods made or deleted in one decision, at most.
const BURST: usize = 500;
/// How soon a set checks again whether another one has freed a slot.
const SLOT_RETRY: Duration = Duration::from_millis(100);

/// The rule, for one of the two kinds.
#[derive(Debug, PartialEq)]
pub struct ReplicaSets(Kind);

impl ReplicaSets {
    /// For replica sets.
    pub const RULE: Self = Self(Kind::of::<ReplicaSet>());
    /// For replication controllers.
    pub const OF_CONTROLLERS: Self = Self(Kind::of::<ReplicationController>());
}

impl Controller for ReplicaSets {
    fn name(&self) -> &'static str {
        match *self == Self::RULE {
            true => "replicaset-controller",
            false => "replication-controller",
        }
    }

    fn concerns(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        let kind = self.0;
        match change.target.kind {
            own if own == kind => vec![change.target.clone()],
            pod if pod == Kind::of::<Pod>() => {
                let owners = owners_of(change, kind);
                let strays = change.after.iter().filter(|pod| pod.controller().is_none());
                let namespace = &change.target.namespace;
                let pickers = strays.flat_map(|pod| {
                    let sets = cache.replicators(kind).inside(namespace);
                    sets.filter(|set| picks(set, pod.labels()))
                        .map(|set| Ref {
                            kind,
                            namespace: namespace.clone(),
                            name: set.name().to_owned(),
                        })
                        .collect::<Vec<_>>()
                });
                owners.into_iter().chain(pickers).collect()
            }
            _ => Vec::new(),
        }
    }

    fn decide(&self, cache: &Cache, me: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(set) = cache.replicators(self.0).get(&me.namespace, &me.name) else {
            return decision;
        };
        let Some(spec) = &set.spec else {
            return decision;
        };
        let around = cache.pods_around(set.uid(), &me.namespace);
        let own = claim(me, &**set, &spec.selector, around, &mut decision);
        let (active, ended): (Vec<_>, Vec<_>) = own
            .into_iter()
            .partition(|pod| pods::is_active(pod) || pods::rests(pod));
        let leaving = ended.iter().filter(|pod| pod.is_leaving()).count();
        let refusal = cache.refusals.get(&(self.name(), me.clone()));
        // Nothing is written after a creation that fails, so a known failure is reported first.
        if refusal.is_some() {
            report(me, set, &active, (leaving, refusal), now, &mut decision);
        }
        if active.len() < usize::try_from(wanted(set)).unwrap_or(0)
            && awaits_free_slot(cache, me, set)
        {
            decision.look_again(now.plus(SLOT_RETRY));
        } else if !set.is_leaving() {
            let (mut replaced, staying): (Vec<_>, Vec<_>) = active
                .iter()
                .copied()
                .partition(|pod| pods::is_relocating(pod));
            replaced.extend(&ended);
            scale(cache, me, set, &staying, &replaced, &mut decision);
        }
        if refusal.is_none() {
            report(me, set, &active, (leaving, None), now, &mut decision);
        }
        decision
    }
}

/// The owners of a kind that an object names, before and after it changed.
pub(crate) fn owners_of(change: &Change, kind: Kind) -> Vec<Ref> {
    let owners = change
        .both()
        .flat_map(|seen| seen.meta.owner_references.iter().flatten());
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

fn picks(set: &ReplicaSet, own: &selector::Labels) -> bool {
    let spec = set.spec.as_ref();
    spec.is_some_and(|spec| selector::matches(&spec.selector, own))
}

/// How many replicas are wanted.
pub(crate) fn wanted(set: &ReplicaSet) -> i32 {
    set.spec
        .as_ref()
        .and_then(|spec| spec.replicas)
        .unwrap_or(1)
}

/// The replicas of all sets of its Deployment together.
fn slot_count(set: &ReplicaSet) -> u64 {
    let desired = set
        .annotations()
        .get(DESIRED)
        .and_then(|text| text.parse().ok());
    desired.unwrap_or(u64::try_from(wanted(set)).unwrap_or(0))
}

/// Whether a set of the same Deployment has yet to delete pods with volumes. A pod created before
/// that could get the slot, and so the volumes, of one that keeps running.
fn awaits_free_slot(cache: &Cache, me: &Ref, set: &ReplicaSet) -> bool {
    let mut counts: HashMap<&str, i32> = HashMap::new();
    let family = related(cache, me, set).into_iter();
    for owner in family
        .filter(|pod| may_have_volumes(&***pod) && !pods::is_relocating(pod))
        .filter_map(|pod| pod.controller())
    {
        *counts.entry(&owner.name).or_default() += 1;
    }
    counts.into_iter().any(|(name, count)| {
        let other = cache.replicators(me.kind).get(&me.namespace, name);
        other.is_some_and(|other| !other.is_leaving() && count > wanted(other))
    })
}

fn scale(
    cache: &Cache,
    me: &Ref,
    set: &ReplicaSet,
    active: &[&Arc<Pod>],
    ended: &[&Arc<Pod>],
    decision: &mut Decision,
) {
    let wanted = usize::try_from(wanted(set)).unwrap_or(0);
    let there = active.len();
    if there < wanted {
        create(
            cache,
            me,
            set,
            active,
            ended,
            (wanted - there).min(BURST),
            decision,
        );
    }
    for pod in surplus(
        cache,
        me,
        set,
        active,
        there.saturating_sub(wanted).min(BURST),
    ) {
        let target = Ref::to::<Pod>(pod.namespace(), pod.name());
        let note = note(
            me,
            set,
            "SuccessfulDelete",
            format!("Deleted pod: {}", pod.name()),
        );
        let cause = format!("{there} active, {wanted} desired");
        decision.push_noted(Action::delete(target, &**pod), cause, note);
    }
}

fn create(
    cache: &Cache,
    me: &Ref,
    set: &ReplicaSet,
    active: &[&Arc<Pod>],
    ended: &[&Arc<Pod>],
    count: usize,
    decision: &mut Decision,
) {
    let wanted = wanted(set);
    let template = set.spec.as_ref().and_then(|spec| spec.template.as_ref());
    let Some(template) = template else { return };
    let owner = reference(me, set);
    let mut numbers = slots::free(active, &related(cache, me, set), slot_count(set));
    let taken = |name: &str| cache.pods.get(&me.namespace, name).is_some();
    for name in names::free(&me.name, &names::seed(set), count, taken) {
        let target = Ref::to::<Pod>(&me.namespace, &name);
        let prefix = format!("{}-", me.name);
        let mut object = pods::from_template(template, &target, &prefix, &owner);
        if let Some(number) = numbers.next() {
            object["metadata"]["annotations"][SLOT] = json!(number.to_string());
            if let Some(reason) = failover::moved_from(cache, ended, number) {
                object["metadata"]["annotations"][MOVED_FROM] = json!(reason);
            }
        }
        let note = note(me, set, "SuccessfulCreate", format!("Created pod: {name}"));
        let cause = format!("{count} of {wanted} missing");
        decision.push_noted(Action::Create { target, object }, cause, note);
    }
}

/// The `count` pods that can be spared most.
pub(super) fn surplus<'p>(
    cache: &Cache,
    me: &Ref,
    set: &ReplicaSet,
    active: &[&'p Arc<Pod>],
    count: usize,
) -> Vec<&'p Arc<Pod>> {
    if count == 0 {
        return Vec::new();
    }
    let mut there: HashMap<&str, usize> = HashMap::new();
    let family = related(cache, me, set);
    for pod in &family {
        if let Some(node) = pods::node(pod) {
            *there.entry(node).or_default() += 1;
        }
    }
    let siblings = |pod: &Pod| {
        let node = pods::node(pod).unwrap_or_default();
        there.get(node).copied().unwrap_or(0)
    };
    let mut ranked: Vec<&Arc<Pod>> = active.to_vec();
    // Of those that work first the one whose place another has taken.
    let doubled = slots::doubled(&family);
    ranked.sort_by_cached_key(|pod| {
        let alone = !doubled.contains(&slots::of(pod));
        // The remaining slots keep their data, and an update continues with the same ones.
        let stays = !has_slot_volumes(pod) || slots::of(pod) <= slot_count(set);
        (
            stays,
            pods::is_ready(pod),
            alone,
            pods::rank(pod, siblings(pod)),
        )
    });
    ranked.truncate(count);
    ranked
}

/// The pods of all replica sets under the same owner: a rollout's old and new ones.
fn related<'w>(cache: &'w Cache, me: &Ref, set: &'w ReplicaSet) -> Vec<&'w Arc<Pod>> {
    let owner = set.controller().map(|owner| owner.uid.as_str());
    let sets = cache.replicators(me.kind).inside(set.namespace());
    let family = sets.filter(|other| match owner {
        Some(uid) => other.is_governed_by(uid),
        None => other.uid() == set.uid(),
    });
    family
        .flat_map(|set| cache.dependents(set.uid()))
        .filter_map(|target| cache.pods.get(&target.namespace, &target.name))
        .filter(|pod| pods::is_active(pod))
        .collect()
}

fn report(
    me: &Ref,
    set: &ReplicaSet,
    active: &[&Arc<Pod>],
    (leaving, refusal): (usize, Option<&String>),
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
        let own = pod.labels();
        template
            .iter()
            .all(|(key, value)| own.get(key) == Some(value))
    });
    let min_ready = spec.min_ready_seconds.unwrap_or(0);
    let times = active
        .iter()
        .filter_map(|pod| pods::available_at(pod, min_ready));
    let (available, soon): (Vec<Time>, Vec<Time>) = times.partition(|at| *at <= now);
    let rested = active.iter().filter(|pod| pods::rests_well(pod)).count();
    if let Some(first) = soon.into_iter().min() {
        decision.look_again(first);
    }
    let mut conditions = Conditions::of(
        set.status
            .as_ref()
            .and_then(|status| status.conditions.as_ref()),
    );
    let kind = "ReplicaFailure";
    if active.len() >= usize::try_from(wanted(set)).unwrap_or(0) {
        conditions.remove(kind);
    } else if let Some(message) = refusal {
        conditions.set(
            Says {
                kind,
                status: "True",
                reason: "FailedCreate",
                message,
            },
            now,
        );
    }
    let mut wanted = json!({
        "conditions": conditions.to_json(),
        "replicas": active.len(),
        "fullyLabeledReplicas": labelled.count(),
        "readyReplicas": active.iter().filter(|pod| pods::is_ready(pod)).count(),
        "availableReplicas": available.len() + rested,
        "observedGeneration": set.generation(),
    });
    if me.kind == Kind::of::<ReplicaSet>() {
        wanted["terminatingReplicas"] = leaving.into();
    }
    if let Some(status) = difference(&set.status, wanted) {
        decision.push(Action::status(me.clone(), set, status), "pods changed");
    }
}

fn note(me: &Ref, set: &ReplicaSet, reason: &str, message: String) -> EventSpec {
    EventSpec {
        about: me.clone(),
        uid: set.uid().to_owned(),
        warning: false,
        reason: reason.to_owned(),
        message,
    }
}
