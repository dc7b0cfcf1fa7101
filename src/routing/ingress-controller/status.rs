//! Builds the status conditions of Gateway API objects. Performs no I/O.

use orc_base::Time;
use orc_kube::Object;
use orc_kube::json::items;
use serde_json::{Value, json};

use crate::class::CONTROLLER;

/// The `reason` and `message` of a condition that reports a problem.
pub(super) type Rejection = (&'static str, String);

pub(super) fn unsupported(message: impl std::fmt::Display) -> Rejection {
    ("UnsupportedValue", message.to_string())
}

pub(super) struct Condition {
    kind: &'static str,
    is_true: bool,
    cause: Rejection,
}

impl Condition {
    /// A condition that is `True` unless there is a rejection.
    pub(super) fn from_rejection(kind: &'static str, rejection: Option<Rejection>) -> Self {
        Self {
            kind,
            is_true: rejection.is_none(),
            cause: rejection.unwrap_or((kind, String::new())),
        }
    }

    /// A `True` condition with an explicit reason.
    pub(super) fn true_with_reason(kind: &'static str, cause: Rejection) -> Self {
        Self {
            kind,
            is_true: true,
            cause,
        }
    }
}

/// A condition whose status is unchanged from `old` keeps its `lastTransitionTime`.
pub(super) fn conditions(object: &Object, old: &Value, desired: &[Condition], now: Time) -> Value {
    let condition = |Condition {
                         kind,
                         is_true,
                         cause: (reason, message),
                     }: &Condition| {
        let status = if *is_true { "True" } else { "False" };
        let previous = items(old, "conditions")
            .iter()
            .find(|entry| entry["type"] == *kind && entry["status"] == status);
        let time = previous.map_or_else(
            || orc_kube::format_time(now).into(),
            |previous| previous["lastTransitionTime"].clone(),
        );
        json!({
            "type": kind, "status": status, "reason": reason, "message": message,
            "observedGeneration": object.generation(), "lastTransitionTime": time,
        })
    };
    desired.iter().map(condition).collect()
}

/// The status of a route or policy, with one entry per parent. Entries of other controllers are preserved.
pub(super) fn parent_statuses(
    object: &Object,
    (list, key): (&str, &str),
    parents: &[(Value, Vec<Condition>)],
    now: Time,
) -> Value {
    let (own, foreign): (Vec<_>, Vec<_>) = object
        .list(&["status", list])
        .iter()
        .partition(|entry| entry["controllerName"] == CONTROLLER);
    let entries = parents.iter().map(|(parent, desired)| {
        let old = own.iter().copied().find(|entry| entry[key] == *parent);
        let conditions = conditions(object, old.unwrap_or(&Value::Null), desired, now);
        json!({ key: parent, "controllerName": CONTROLLER, "conditions": conditions })
    });
    json!({ list: foreign.into_iter().cloned().chain(entries).collect::<Value>() })
}
