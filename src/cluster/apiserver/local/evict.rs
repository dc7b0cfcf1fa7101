//! Checks an eviction against the pod's PodDisruptionBudget.

use orc_base::Time;
use orc_kube::field::Cause;
use orc_kube::kinds::DISRUPTION_BUDGET;
use orc_kube::{LabelSelector, Object, Reason, Result, Status, format_time};
use orc_store::Consistency;
use serde_json::{Value, json};

use crate::local::context::Context;

/// How many evictions may await the controller's confirmation.
const MAX_DISRUPTED_PODS: usize = 2000;
/// When a client should try again while the controller has not seen the budget's last change.
const RETRY_SECONDS: u32 = 10;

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
    if observed < budget.generation() {
        let cause = format!("The disruption budget {name} is still being processed by the server.");
        return Err(refusal(cause).retry_after(RETRY_SECONDS));
    }
    let forbid = |detail| Err(Status::forbidden(&DISRUPTION_BUDGET, name, detail));
    if allowed < 0 {
        return forbid("pdb disruptions allowed is negative");
    }
    if budget.string_map(&["status", "disruptedPods"]).len() > MAX_DISRUPTED_PODS {
        return forbid("too many evictions are not yet confirmed by the controller");
    }
    let mut conditions = budget.list(&["status", "conditions"]).to_vec();
    let is_verdict = |condition: &Value| condition["type"] == "DisruptionAllowed";
    if allowed == 0 {
        let failure = conditions
            .iter()
            .find(|condition| is_verdict(condition) && condition["reason"] == "SyncFailed");
        let detail = match failure.and_then(|condition| condition["message"].as_str()) {
            Some(error) => {
                format!("does not allow evicting pods currently because it failed sync: {error}")
            }
            None if healthy <= desired => {
                format!("needs {desired} healthy pods and has {healthy} currently")
            }
            None => "does not allow evicting pods currently".to_owned(),
        };
        return Err(refusal(format!("The disruption budget {name} {detail}")));
    }
    if allowed == 1 {
        conditions.retain(|condition| !is_verdict(condition));
        conditions.push(json!({
            "type": "DisruptionAllowed", "status": "False", "reason": "InsufficientPods", "message": "",
            "observedGeneration": observed, "lastTransitionTime": format_time(now),
        }));
        budget.set(&["status", "conditions"], conditions);
    }
    budget.set(&["status", "disruptionsAllowed"], allowed - 1);
    budget.set(&["status", "disruptedPods", pod.name()], format_time(now));
    Ok(Some(budget))
}

fn refusal(message: String) -> Status {
    let status = Status::new(
        Reason::TooManyRequests,
        "Cannot evict pod as it would violate the pod's disruption budget.",
    );
    status.with_causes(vec![Cause {
        reason: "DisruptionBudget",
        field: String::new(),
        message,
    }])
}

/// Adds the `DisruptionTarget` condition, which a Job's pod failure policy can match.
pub(super) fn set_disruption_target(pod: &mut Object, reason: &str, now: Time) {
    let mut condition = json!({
        "type": "DisruptionTarget", "status": "True", "reason": reason, "lastTransitionTime": format_time(now),
    });
    match reason {
        "EvictionByEvictionAPI" => condition["message"] = "Eviction API: evicting".into(),
        "DeletionByTaintManager" => {
            condition["message"] = "Taint manager: deleting due to NoExecute taint".into();
        }
        _ => {}
    }
    let mut conditions = pod.list(&["status", "conditions"]).to_vec();
    conditions.retain(|condition| condition["type"] != "DisruptionTarget");
    conditions.push(condition);
    pod.set(&["status", "conditions"], conditions);
}
