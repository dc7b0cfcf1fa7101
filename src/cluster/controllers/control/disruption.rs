//! Maintains the status of PodDisruptionBudgets, which the eviction API reads.
//!
//! A budget that depends on the scale of its pods' controllers allows no disruption while one of them is unknown.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::{Pod, ReplicationController};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use orc_base::Time;
use orc_kube::selector::{self, Labels};
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::conditions::{ConditionUpdate, Conditions, diff_patch};
use orc_reconcile::object::{ResourceExt, from_kube};
use orc_reconcile::operation::{Action, Decision, EventSpec};
use orc_reconcile::pods;
use orc_reconcile::reference::{Kind, Ref};
use serde_json::{Value, json};

use crate::control::Controller;
use crate::control::notice::notice;

const DISRUPTION_ALLOWED: &str = "DisruptionAllowed";
const DISRUPTION_TARGET: &str = "DisruptionTarget";
/// How long a pod counts as disrupted although its deletion has not been seen.
const DELETION_TIMEOUT: Duration = Duration::from_secs(120);

/// The PodDisruptionBudget controller.
#[derive(Debug, Default)]
pub struct DisruptionController;

/// Whether a budget covers the pods with these labels.
pub(super) fn covers(budget: &PodDisruptionBudget, labels: &Labels) -> bool {
    budget
        .spec
        .as_ref()
        .and_then(|spec| spec.selector.as_ref())
        .is_some_and(|label_selector| selector::matches(label_selector, labels))
}

impl Controller for DisruptionController {
    fn name(&self) -> &'static str {
        "disruption-controller"
    }

    fn affected(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        let target = &change.target;
        if target.kind == Kind::of::<PodDisruptionBudget>() {
            return vec![target.clone()];
        }
        let budget_ref = |budget: &PodDisruptionBudget| {
            Ref::new::<PodDisruptionBudget>(budget.namespace(), budget.name())
        };
        let budgets = cache.disruption_budgets.in_namespace(&target.namespace);
        if target.kind == Kind::of::<Pod>() {
            let mut found: Vec<Ref> = budgets
                .filter(|budget| change.states().any(|pod| covers(budget, pod.labels())))
                .map(|budget| budget_ref(budget))
                .collect();
            let pod = cache.pods.get(&target.namespace, &target.name);
            if found.len() > 1 || pod.is_some_and(|pod| targeted_since(pod).is_some()) {
                found.push(target.clone());
            }
            found
        } else if target.kind == Kind::of::<CustomResourceDefinition>() {
            let all = cache.disruption_budgets.all();
            all.map(|budget| budget_ref(budget)).collect()
        } else if target.kind.group == "apps"
            || target.kind == Kind::of::<ReplicationController>()
            || cache.custom_scales.has_scale(target.kind)
        {
            budgets.map(|budget| budget_ref(budget)).collect()
        } else {
            Vec::new()
        }
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        let Ref {
            kind,
            namespace,
            name,
        } = object_ref;
        if *kind == Kind::of::<Pod>() {
            if let Some(pod) = cache.pods.get(namespace, name) {
                sync_pod(cache, object_ref, pod, now, &mut decision);
            }
        } else if let Some(budget) = cache.disruption_budgets.get(namespace, name) {
            sync_budget(cache, object_ref, budget, now, &mut decision);
        }
        decision
    }
}

/// Since when a pod that is not being deleted has the condition `DisruptionTarget`. A node withdraws its own.
fn targeted_since(pod: &Pod) -> Option<Time> {
    let mut conditions = pod.status.as_ref()?.conditions.iter().flatten();
    let condition = conditions.find(|condition| {
        condition.type_ == DISRUPTION_TARGET
            && condition.status == "True"
            && condition.reason.as_deref() != Some("TerminationByKubelet")
    })?;
    let since = condition.last_transition_time.as_ref();
    pods::is_active(pod).then(|| since.map_or(Time::EPOCH, from_kube))
}

/// Withdraws a `DisruptionTarget` that no deletion has followed, and warns if the pod cannot be evicted.
fn sync_pod(cache: &Cache, pod_ref: &Ref, pod: &Pod, now: Time, decision: &mut Decision) {
    match targeted_since(pod).map(|since| since.plus(DELETION_TIMEOUT)) {
        Some(due) if now < due => decision.schedule_requeue(due),
        Some(_) => {
            let old = pod.status.as_ref().and_then(|s| s.conditions.as_ref());
            let mut conditions = Conditions::new(old);
            let withdrawn = ConditionUpdate {
                kind: DISRUPTION_TARGET,
                status: "False",
                reason: "",
                message: "",
            };
            conditions.set(withdrawn, now);
            let status = json!({ "conditions": conditions.to_json() });
            decision.push(
                Action::status(pod_ref.clone(), pod, status),
                "pod was not deleted",
            );
        }
        None => {}
    }
    let budgets = cache.disruption_budgets.in_namespace(pod.namespace());
    let names: Vec<&str> = budgets
        .filter(|budget| covers(budget, pod.labels()))
        .map(|budget| budget.name())
        .collect();
    if names.len() > 1 {
        let message = format!(
            "The pod cannot be evicted, because it matches several PodDisruptionBudgets: {}",
            names.join(", ")
        );
        let event = EventSpec::warning(pod_ref, pod, "MultiplePodDisruptionBudgets", message);
        decision.operations.push(notice(event));
    }
}

fn sync_budget(
    cache: &Cache,
    budget_ref: &Ref,
    budget: &PodDisruptionBudget,
    now: Time,
    decision: &mut Decision,
) {
    let old = budget.status.clone().unwrap_or_default();
    let selected: Vec<&Pod> = cache
        .pods
        .in_namespace(&budget_ref.namespace)
        .map(|pod| &**pod)
        .filter(|pod| covers(budget, pod.labels()))
        .collect();
    let mut events = Vec::new();
    if selected.is_empty() {
        let message = "No matching pods found".to_owned();
        events.push(EventSpec::normal(budget_ref, budget, "NoPods", message));
    }
    let (mut status, reason, message) = match expected_counts(cache, budget, &selected) {
        Ok(counts) => {
            if counts.has_unmanaged_pods {
                let message = "Some selected pods have no controller, so the expected number of pods is wrong. \
                    Set spec.minAvailable to an integer to protect them.";
                let message = message.to_owned();
                events.push(EventSpec::warning(
                    budget_ref,
                    budget,
                    "UnmanagedPods",
                    message,
                ));
            }
            let status = health(budget, &selected, &counts, now, decision, &mut events);
            let reason = if status["disruptionsAllowed"] == 0 {
                "InsufficientPods"
            } else {
                "SufficientPods"
            };
            (status, reason, String::new())
        }
        Err(error) => {
            events.push(EventSpec::warning(
                budget_ref,
                budget,
                "CalculateExpectedPodCountFailed",
                format!("Failed to calculate the number of expected pods: {error}"),
            ));
            let status =
                json!({ "disruptionsAllowed": 0, "observedGeneration": old.observed_generation });
            (status, "SyncFailed", error)
        }
    };
    let is_allowed = status["disruptionsAllowed"] != 0;
    let mut conditions = Conditions::new(old.conditions.as_ref());
    let condition = ConditionUpdate {
        kind: DISRUPTION_ALLOWED,
        status: if is_allowed { "True" } else { "False" },
        reason,
        message: &message,
    };
    conditions.set(condition, now);
    if let Some(generation) = status["observedGeneration"].as_i64() {
        conditions.set_field(DISRUPTION_ALLOWED, "observedGeneration", generation.into());
    }
    status["conditions"] = conditions.to_json();
    if let Some(status) = diff_patch(&old, status) {
        decision.push(
            Action::status(budget_ref.clone(), budget, status),
            "pods changed",
        );
        decision.operations.extend(events.into_iter().map(notice));
    }
}

/// The status of a budget without its conditions.
fn health(
    budget: &PodDisruptionBudget,
    selected: &[&Pod],
    counts: &ExpectedCounts,
    now: Time,
    decision: &mut Decision,
    events: &mut Vec<EventSpec>,
) -> Value {
    let evicted = budget.status.iter().flat_map(|old| &old.disrupted_pods);
    let (mut disrupted, mut expired) = (Vec::new(), BTreeMap::new());
    for (name, since) in evicted.flatten() {
        let (since, end) = (from_kube(since), from_kube(since).plus(DELETION_TIMEOUT));
        // A StatefulSet's replacement has the same name.
        let pod = selected
            .iter()
            .find(|pod| pod.name() == name && !pod.is_terminating() && pod.created() < since);
        if pod.is_some() && now < end {
            disrupted.push(name.as_str());
            decision.schedule_requeue(end);
            continue;
        }
        expired.insert(name, Value::Null);
        events.extend(pod.map(|pod| {
            let message = format!(
                "PodDisruptionBudget {} expected the pod to be deleted",
                budget.name()
            );
            let pod_ref = Ref::new::<Pod>(pod.namespace(), name);
            EventSpec::warning(&pod_ref, *pod, "NotDeleted", message)
        }));
    }
    let healthy = selected
        .iter()
        .filter(|pod| {
            pods::is_ready(pod) && !pod.is_terminating() && !disrupted.contains(&pod.name())
        })
        .count() as i32;
    let allowed = if counts.pods > 0 {
        (healthy - counts.healthy).max(0)
    } else {
        0
    };
    let mut status = json!({
        "observedGeneration": budget.generation(),
        "currentHealthy": healthy,
        "desiredHealthy": counts.healthy,
        "expectedPods": counts.pods,
        "disruptionsAllowed": allowed,
    });
    if !expired.is_empty() {
        status["disruptedPods"] = if disrupted.is_empty() {
            Value::Null
        } else {
            json!(expired)
        };
    }
    status
}

#[derive(Default)]
struct ExpectedCounts {
    pods: i32,
    healthy: i32,
    /// Whether `pods` leaves out some that have no controller.
    has_unmanaged_pods: bool,
}

/// Fails with the reason why the scale of a controller is unknown.
fn expected_counts(
    cache: &Cache,
    budget: &PodDisruptionBudget,
    selected: &[&Pod],
) -> Result<ExpectedCounts, String> {
    let spec = budget.spec.clone().unwrap_or_default();
    let by_scale = |healthy: &dyn Fn(i32) -> i32| {
        let mut scales = BTreeMap::new();
        for pod in selected {
            if let Some(owner) = pod.controller() {
                scales.extend([scale(cache, pod, owner)?]);
            }
        }
        let pods = scales.into_values().fold(0, i32::saturating_add);
        Ok(ExpectedCounts {
            pods,
            healthy: healthy(pods),
            has_unmanaged_pods: selected.iter().any(|pod| pod.controller().is_none()),
        })
    };
    match (&spec.min_available, &spec.max_unavailable) {
        (Some(IntOrString::Int(healthy)), _) => Ok(ExpectedCounts {
            pods: selected.len() as i32,
            healthy: *healthy,
            has_unmanaged_pods: false,
        }),
        (Some(percent), _) => by_scale(&|pods| resolve_count(percent, pods)),
        (None, Some(most)) => by_scale(&|pods| (pods - resolve_count(most, pods)).max(0)),
        (None, None) => Ok(ExpectedCounts::default()),
    }
}

/// A count, or a percentage of `total` that is rounded up.
fn resolve_count(amount: &IntOrString, total: i32) -> i32 {
    match amount {
        IntOrString::Int(count) => *count,
        IntOrString::String(percent) => {
            ((percent.trim_end_matches('%').parse().unwrap_or(0) * i64::from(total) + 99) / 100)
                as i32
        }
    }
}

/// The controller that decides how many pods like this one there are, and that number. For a ReplicaSet of a
/// Deployment, it is the Deployment.
fn scale<'c>(
    cache: &'c Cache,
    pod: &Pod,
    owner: &OwnerReference,
) -> Result<(&'c Ref, i32), String> {
    let not_found = || format!("found no controllers for pod {:?}", pod.name());
    let target = cache
        .resolve_owner(owner, pod.namespace())
        .ok_or_else(not_found)?;
    let Ref {
        kind,
        namespace,
        name,
    } = target;
    let replicas = if [
        Kind::of::<ReplicaSet>(),
        Kind::of::<ReplicationController>(),
    ]
    .contains(kind)
    {
        let set = cache.replica_sets_of_kind(*kind).get(namespace, name);
        let parent = set.and_then(|set| set.controller());
        if let Some(parent) = parent.filter(|parent| parent.kind == "Deployment") {
            return scale(cache, pod, parent);
        }
        set.and_then(|set| set.spec.as_ref()?.replicas)
    } else if *kind == Kind::of::<Deployment>() {
        let deployment = cache.deployments.get(namespace, name);
        deployment.and_then(|deployment| deployment.spec.as_ref()?.replicas)
    } else if *kind == Kind::of::<StatefulSet>() {
        let set = cache.stateful_sets.get(namespace, name);
        set.and_then(|set| set.spec.as_ref()?.replicas)
    } else if cache.custom_scales.has_scale(*kind) {
        cache.custom_scales.replicas(target)
    } else {
        return Err(format!("{target} does not implement the scale subresource"));
    };
    let replicas = replicas.ok_or_else(|| format!("{target} has no replica count"))?;
    Ok((target, replicas))
}
