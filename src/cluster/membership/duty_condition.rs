//! Tells the managers about this node's failing duties, through a condition of its Node.
//!
//! A node that never had one makes no request, apart from a read at the start.

use std::sync::Arc;
use std::time::Duration;

use orc_base::duty::{self, Duty};
use orc_base::{Clock, Result, Time};
use orc_kube::kinds::NODE;
use orc_kube::{Objects, Patch, Subresource, Target, WriteOptions, format_time};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

const CONDITION: &str = "DutyFailing";
const INTERVAL: Duration = Duration::from_secs(3);
/// Most duties fail while the API is unreachable. They get this long to recover once it is back.
const RECOVERY_TIME: Duration = Duration::from_secs(45);

pub(crate) async fn run(objects: Arc<dyn Objects>, node: String, clock: Arc<dyn Clock>) {
    Duty::new("duty-condition", INTERVAL)
        .repeat(|| report(&*objects, &node, &*clock))
        .await;
}

async fn report(objects: &dyn Objects, node: &str, clock: &dyn Clock) -> Result<()> {
    let (started, mut may_be_set) = (Instant::now(), true);
    loop {
        let mut failing = duty::failing();
        if may_be_set || !failing.is_empty() {
            let target = Target::new(&NODE, "", node);
            let node = objects.get(&target, "").await?;
            failing.retain(|duty| duty.error.is_none() || started.elapsed() >= RECOVERY_TIME);
            let mut names = Vec::from_iter(failing.iter().map(|duty| duty.name));
            names.dedup();
            if let Some(condition) =
                changed_condition(node.list(&["status", "conditions"]), &names, clock.now())
            {
                let target = target.with_subresource(Subresource::Status);
                let patch = Patch::Strategic(json!({ "status": { "conditions": [condition] } }));
                objects
                    .patch(&target, &patch, &WriteOptions::by("orc-duties"))
                    .await?;
            }
            may_be_set = !names.is_empty();
        }
        sleep(INTERVAL).await;
    }
}

/// The message has no errors, because any reader of Nodes sees it.
fn changed_condition(conditions: &[Value], names: &[&str], now: Time) -> Option<Value> {
    let old = conditions.iter().find(|old| old["type"] == CONDITION);
    let (status, reason, message) = if names.is_empty() {
        old?;
        ("False", "DutiesRunning", "no duty is failing".to_owned())
    } else {
        let message = format!(
            "background work keeps failing ({}): see the daemon's log there",
            names.join(", ")
        );
        ("True", CONDITION, message)
    };
    let same = old.filter(|old| old["status"] == status);
    if same.is_some_and(|old| old["message"] == message) {
        return None;
    }
    let now = Value::from(format_time(now));
    Some(json!({
        "type": CONDITION,
        "status": status,
        "reason": reason,
        "message": message,
        "lastHeartbeatTime": now,
        "lastTransitionTime": same.map_or(&now, |old| &old["lastTransitionTime"]),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_are_written() {
        let mut conditions = Vec::new();
        for (names, expected) in [
            (vec![], None),
            (vec!["a"], Some("True")),
            (vec!["a"], None),
            (vec!["a", "b"], Some("True")),
            (vec![], Some("False")),
            (vec![], None),
        ] {
            let changed = changed_condition(&conditions, &names, Time::EPOCH);
            assert_eq!(
                changed.as_ref().and_then(|new| new["status"].as_str()),
                expected
            );
            if let Some(changed) = changed {
                conditions = vec![changed];
            }
        }
    }
}
