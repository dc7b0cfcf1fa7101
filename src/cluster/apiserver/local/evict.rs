//! Checks an eviction against the pod's PodDisruptionBudget.

use orc_base::Time;
use orc_kube::field::Cause;
use orc_kube::kinds::DISRUPTION_BUDGET;
use orc_kube::{LabelSelector, Object, Reason, Result, Status, format_time};
use orc_store::Consistency;

use crate::local::context::Context;

/// Returns the pod's budget with one fewer disruption allowed, or `None` if the eviction does not count
/// against a budget. Fails with 429 if no disruption is allowed.
///
/// The pod is added to `disruptedPods`, so that the controller does not count it as healthy before it sees
/// the deletion.
pub(super) async fn consume_budget(
    context: &Context,
    pod: &Object,
    now: Time,
) -> Result<Option<Object>> {
    if pod.is_being_deleted()
        || matches!(
            pod.text(&["status", "phase"]),
            "Pending" | "Succeeded" | "Failed"
        )
    {
        return Ok(None);
    }
    let mut budgets = context
        .list_stored(&DISRUPTION_BUDGET, pod.namespace(), Consistency::Latest)
        .await?;
    budgets.retain(|budget| {
        let selector = LabelSelector::from_json(budget.at(&["spec", "selector"]));
        selector
            .ok()
            .flatten()
            .is_some_and(|selector| selector.matches(&pod.labels()))
    });
    if budgets.len() > 1 {
        let detail = "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
        return Err(Status::new(Reason::InternalError, detail));
    }
    let Some(mut budget) = budgets.pop() else {
        return Ok(None);
    };
    let [observed, healthy, desired, allowed] = [
        "observedGeneration",
        "currentHealthy",
        "desiredHealthy",
        "disruptionsAllowed",
    ]
    .map(|field| budget.number(&["status", field]).unwrap_or_default());
    let mut conditions = pod.list(&["status", "conditions"]).iter();
    let is_ready =
        conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True");
    let always_allow = budget.text(&["spec", "unhealthyPodEvictionPolicy"]) == "AlwaysAllow";
    if !is_ready && (always_allow || healthy >= desired && desired > 0) {
        return Ok(None);
    }
    let name = budget.name();
    let message = if observed < budget.generation() {
        format!("The disruption budget {name} is still being processed by the server.")
    } else if allowed <= 0 {
        format!(
            "The disruption budget {name} needs {desired} healthy pods and has {healthy} currently"
        )
    } else {
        budget.set(&["status", "disruptionsAllowed"], allowed - 1);
        budget.set(&["status", "disruptedPods", pod.name()], format_time(now));
        return Ok(Some(budget));
    };
    let status = Status::new(
        Reason::TooManyRequests,
        "Cannot evict pod as it would violate the pod's disruption budget.",
    );
    Err(status.with_causes(vec![Cause {
        reason: "DisruptionBudget",
        field: String::new(),
        message,
    }]))
}

/// Adds the `DisruptionTarget` condition, which a Job's pod failure policy can match.
pub(super) fn set_disruption_target(pod: &mut Object, reason: &str, now: Time) {
    let mut conditions = pod.list(&["status", "conditions"]).to_vec();
    conditions.retain(|condition| condition["type"] != "DisruptionTarget");
    conditions.push(serde_json::json!({
        "type": "DisruptionTarget", "status": "True", "reason": reason, "lastTransitionTime": format_time(now),
    }));
    pod.set(&["status", "conditions"], conditions);
}
