//! The conditions of the Gateway API's objects. Pure.

use orc_base::Time;
use orc_kube::Object;
use orc_kube::json::items;
use serde_json::{Value, json};

use crate::ingress::class::CONTROLLER;

/// The reason and message of a problem.
pub(super) type Refusal = (&'static str, String);

pub(super) fn unsupported(message: impl std::fmt::Display) -> Refusal {
    ("UnsupportedValue", message.to_string())
}

pub(super) struct Condition {
    kind: &'static str,
    holds: bool,
    cause: Refusal,
}

impl Condition {
    /// True unless there is a refusal.
    pub(super) fn unless(kind: &'static str, refusal: Option<Refusal>) -> Self {
        Self {
            kind,
            holds: refusal.is_none(),
            cause: refusal.unwrap_or((kind, String::new())),
        }
    }

    /// True, with a reason of its own.
    pub(super) fn because(kind: &'static str, cause: Refusal) -> Self {
        Self {
            kind,
            holds: true,
            cause,
        }
    }
}

/// Conditions whose status is the same in `old` keep their time.
pub(super) fn conditions(object: &Object, old: &Value, wanted: &[Condition], now: Time) -> Value {
    let condition = |Condition {
                         kind,
                         holds,
                         cause: (reason, message),
                     }: &Condition| {
        let status = if *holds { "True" } else { "False" };
        let same = items(old, "conditions")
            .iter()
            .find(|one| one["type"] == *kind && one["status"] == status);
        let time = same.map_or_else(
            || orc_kube::seconds(now).into(),
            |same| same["lastTransitionTime"].clone(),
        );
        json!({
            "type": kind, "status": status, "reason": reason, "message": message,
            "observedGeneration": object.generation(), "lastTransitionTime": time,
        })
    };
    wanted.iter().map(condition).collect()
}

/// The status of a route or policy, which has an entry for each parent. Those of other controllers stay.
pub(super) fn by_parent(
    object: &Object,
    (list, key): (&str, &str),
    parents: &[(Value, Vec<Condition>)],
    now: Time,
) -> Value {
    let (own, foreign): (Vec<_>, Vec<_>) = object
        .list(&["status", list])
        .iter()
        .partition(|one| one["controllerName"] == CONTROLLER);
    let entries = parents.iter().map(|(parent, wanted)| {
        let old = own.iter().copied().find(|one| one[key] == *parent);
        let conditions = conditions(object, old.unwrap_or(&Value::Null), wanted, now);
        json!({ key: parent, "controllerName": CONTROLLER, "conditions": conditions })
    });
    json!({ list: foreign.into_iter().cloned().chain(entries).collect::<Value>() })
}
