//! Maintains the status of PodDisruptionBudgets, which the eviction API reads.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use orc_base::Time;
use orc_kube::selector::{self, Labels};
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::conditions::{ConditionUpdate, Conditions, diff_patch};
use orc_reconcile::object::{ResourceExt, from_kube};
use orc_reconcile::operation::{Action, Decision};
use orc_reconcile::pods;
use orc_reconcile::reference::{Kind, Ref};
use serde_json::{Value, json};

use crate::control::Controller;

/// How long an evicted pod counts as disrupted although its deletion has not been seen.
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
        let is_affected = |budget: &PodDisruptionBudget| {
            target.kind.group == "apps"
                || target.kind == Kind::of::<Pod>()
                    && change.states().any(|pod| covers(budget, pod.labels()))
        };
        let budgets = cache
            .disruption_budgets
            .in_namespace(&target.namespace)
            .filter(|budget| is_affected(budget));
        budgets
            .map(|budget| Ref::new::<PodDisruptionBudget>(&target.namespace, budget.name()))
            .collect()
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(budget) = cache
            .disruption_budgets
            .get(&object_ref.namespace, &object_ref.name)
        else {
            return decision;
        };
        let (spec, old) = (
            budget.spec.clone().unwrap_or_default(),
            budget.status.clone().unwrap_or_default(),
        );
        let selected: Vec<&Pod> = cache
            .pods
            .in_namespace(&object_ref.namespace)
            .map(|pod| &**pod)
            .filter(|pod| covers(budget, pod.labels()))
            .collect();
        let (mut disrupted, mut expired) = (Vec::new(), BTreeMap::new());
        for (name, since) in old.disrupted_pods.iter().flatten() {
            let (since, end) = (from_kube(since), from_kube(since).plus(DELETION_TIMEOUT));
            // A StatefulSet's replacement has the same name.
            if now < end
                && selected
                    .iter()
                    .any(|pod| pod.name() == name && !pod.is_terminating() && pod.created() < since)
            {
                disrupted.push(name.as_str());
                decision.schedule_requeue(end);
            } else {
                expired.insert(name, Value::Null);
            }
        }
        let healthy = selected
            .iter()
            .filter(|pod| {
                pods::is_ready(pod) && !pod.is_terminating() && !disrupted.contains(&pod.name())
            })
            .count() as i32;
        let (expected, desired) = match (&spec.min_available, &spec.max_unavailable) {
            (Some(IntOrString::Int(min_available)), _) => (selected.len() as i32, *min_available),
            (Some(min_available), _) => (
                expected_replicas(cache, &selected),
                resolve_count(min_available, expected_replicas(cache, &selected)),
            ),
            (None, Some(max_unavailable)) => (
                expected_replicas(cache, &selected),
                (expected_replicas(cache, &selected)
                    - resolve_count(max_unavailable, expected_replicas(cache, &selected)))
                .max(0),
            ),
            (None, None) => (0, 0),
        };
        let allowed = if expected > 0 {
            (healthy - desired).max(0)
        } else {
            0
        };
        let (status, reason) = if allowed > 0 {
            ("True", "SufficientPods")
        } else {
            ("False", "InsufficientPods")
        };
        let mut conditions = Conditions::new(old.conditions.as_ref());
        conditions.set(
            ConditionUpdate {
                kind: "DisruptionAllowed",
                status,
                reason,
                message: "",
            },
            now,
        );
        let mut status = json!({
            "observedGeneration": budget.generation(),
            "currentHealthy": healthy,
            "desiredHealthy": desired,
            "expectedPods": expected,
            "disruptionsAllowed": allowed,
            "conditions": conditions.to_json(),
        });
        if !expired.is_empty() {
            status["disruptedPods"] = if disrupted.is_empty() {
                Value::Null
            } else {
                json!(expired)
            };
        }
        if let Some(status) = diff_patch(&old, status) {
            decision.push(
                Action::status(object_ref.clone(), &**budget, status),
                "pods changed",
            );
        }
        decision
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

/// The total desired replicas of the pods' controllers. A pod with another kind of controller counts as one.
fn expected_replicas(cache: &Cache, pods: &[&Pod]) -> i32 {
    let mut replicas = BTreeMap::new();
    for pod in pods {
        let Some(owner) = pod.controller() else {
            continue;
        };
        let namespace = pod.namespace();
        let found =
            match owner.kind.as_str() {
                "StatefulSet" => cache
                    .stateful_sets
                    .get(namespace, &owner.name)
                    .and_then(|set| Some((set.uid(), set.spec.as_ref()?.replicas?))),
                "ReplicationController" => cache
                    .replication_controllers
                    .get(namespace, &owner.name)
                    .and_then(|set| Some((set.uid(), set.spec.as_ref()?.replicas?))),
                "ReplicaSet" => cache
                    .replica_sets
                    .get(namespace, &owner.name)
                    .and_then(|set| {
                        match set
                            .controller()
                            .and_then(|owner| cache.deployments.get(namespace, &owner.name))
                        {
                            Some(deployment) => {
                                Some((deployment.uid(), deployment.spec.as_ref()?.replicas?))
                            }
                            None => Some((set.uid(), set.spec.as_ref()?.replicas?)),
                        }
                    }),
                _ => None,
            };
        replicas.extend([found.unwrap_or((pod.uid(), 1))]);
    }
    replicas.into_values().fold(0, i32::saturating_add)
}
