//! Tells the managers about this node's failing duties and unwritable data root, through conditions of its Node.
//!
//! A node that never had either makes no request, apart from a read at the start.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use orc_base::duty::{self, Duty};
use orc_base::task::blocking;
use orc_base::{Clock, Result, Time, fs};
use orc_kube::kinds::NODE;
use orc_kube::{Objects, Patch, Subresource, Target, WriteOptions, format_time};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

/// A condition's type, and its reason and message while it is false.
type Condition = [&'static str; 3];

const DUTIES: Condition = [
    "DutyFailing",
    "DutiesRunning",
    "no background task is failing",
];
const DATA_ROOT: Condition = ["NotWritable", "Writable", "the data root can be written"];
const WRITE_INTERVAL: Duration = Duration::from_secs(15);
const INTERVAL: Duration = Duration::from_secs(3);
/// Most duties fail while the API is unreachable. They get this long to recover once it is back.
const RECOVERY_TIME: Duration = Duration::from_secs(45);

pub(crate) async fn run(
    objects: Arc<dyn Objects>,
    node: String,
    clock: Arc<dyn Clock>,
    data_root: PathBuf,
) {
    Duty::new("duty-condition", INTERVAL)
        .repeat(|| report(&*objects, &node, &*clock, &data_root))
        .await;
}

async fn report(
    objects: &dyn Objects,
    node: &str,
    clock: &dyn Clock,
    data_root: &Path,
) -> Result<()> {
    let (started, mut may_be_set) = (Instant::now(), true);
    let (mut next_write, mut is_writable) = (started, true);
    loop {
        if Instant::now() >= next_write {
            let directory = data_root.to_owned();
            let written = blocking(move || fs::check_writable(&directory)).await;
            (next_write, is_writable) = (Instant::now() + WRITE_INTERVAL, written.is_ok());
        }
        let mut failing = duty::failing();
        if may_be_set || !failing.is_empty() || !is_writable {
            let target = Target::new(&NODE, "", node);
            let node = objects.get(&target, "").await?;
            failing.retain(|duty| duty.error.is_none() || started.elapsed() >= RECOVERY_TIME);
            let mut names = Vec::from_iter(failing.iter().map(|duty| duty.name));
            names.dedup();
            let unwritable = "the data root cannot be written: run `orc doctor` there";
            let messages = [
                (DUTIES, duty_message(&names)),
                (DATA_ROOT, (!is_writable).then(|| unwritable.to_owned())),
            ];
            let old = node.list(&["status", "conditions"]);
            let changed =
                Vec::from_iter(messages.into_iter().filter_map(|(kind, message)| {
                    changed_condition(old, kind, message, clock.now())
                }));
            if !changed.is_empty() {
                let target = target.with_subresource(Subresource::Status);
                let patch = Patch::Strategic(json!({ "status": { "conditions": changed } }));
                objects
                    .patch(&target, &patch, &WriteOptions::by("orc-duties"))
                    .await?;
            }
            may_be_set = !names.is_empty() || !is_writable;
        }
        sleep(INTERVAL).await;
    }
}

/// It has no errors, because any reader of Nodes sees it.
fn duty_message(names: &[&str]) -> Option<String> {
    (!names.is_empty()).then(|| {
        let names = names.join(", ");
        format!("a background task keeps failing ({names}): see the daemon's log there")
    })
}

/// With a `message`, the condition is true.
fn changed_condition(
    conditions: &[Value],
    [kind, good_reason, good_message]: Condition,
    message: Option<String>,
    now: Time,
) -> Option<Value> {
    let old = conditions.iter().find(|old| old["type"] == kind);
    let (status, reason, message) = match message {
        Some(message) => ("True", kind, message),
        None => {
            old?;
            ("False", good_reason, good_message.to_owned())
        }
    };
    let same = old.filter(|old| old["status"] == status);
    if same.is_some_and(|old| old["message"] == message) {
        return None;
    }
    let now = Value::from(format_time(now));
    Some(json!({
        "type": kind,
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
            let changed = changed_condition(&conditions, DUTIES, duty_message(&names), Time::EPOCH);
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
