//! Helpers for status conditions and status patches, as JSON.
//!
//! `lastTransitionTime` changes only when `status` does. Times are whole seconds, as in Kubernetes.

use k8s_openapi::api::core::v1::Node;
use orc_base::Time;
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::object::to_kube;

/// The condition type of a workload whose update waits for a node.
pub const UPDATE_BLOCKED: &str = "UpdateBlocked";

/// The status of a node's condition.
pub fn node_condition<'n>(node: &'n Node, kind: &str) -> Option<&'n str> {
    let conditions = node.status.as_ref()?.conditions.as_ref()?;
    let found = conditions
        .iter()
        .find(|condition| condition.type_ == kind)?;
    Some(&found.status)
}

/// Whether the node's `Ready` condition is `True`. It becomes `Unknown` when heartbeats stop.
pub fn is_node_ready(node: &Node) -> bool {
    node_condition(node, "Ready") == Some("True")
}

/// The fields of a condition other than its timestamps.
#[derive(Debug, Clone, Copy)]
pub struct ConditionUpdate<'a> {
    /// The condition's `type`, such as `Available`.
    pub kind: &'a str,
    /// `True`, `False` or `Unknown`.
    pub status: &'a str,
    /// A CamelCase reason, such as `MinimumReplicasAvailable`.
    pub reason: &'a str,
    /// A human-readable explanation.
    pub message: &'a str,
}

/// An editable copy of `status.conditions`.
#[derive(Debug, Clone, PartialEq)]
pub struct Conditions(Vec<Value>);

impl Conditions {
    /// Copies the existing conditions.
    pub fn new<T: Serialize>(conditions: Option<&Vec<T>>) -> Self {
        let all = conditions.into_iter().flatten();
        Self(all.map(|condition| json!(condition)).collect())
    }

    /// The condition of this type, or `Null` if there is none.
    pub fn get(&self, kind: &str) -> &Value {
        let mut all = self.0.iter();
        all.find(|c| c["type"] == kind).unwrap_or(&Value::Null)
    }

    /// Whether a condition is `True`.
    pub fn is_true(&self, kind: &str) -> bool {
        self.get(kind)["status"] == "True"
    }

    /// Sets a condition and preserves its other fields. Returns whether anything changed.
    pub fn set(&mut self, update: ConditionUpdate<'_>, now: Time) -> bool {
        let now = json!(to_kube(now));
        let Some(old) = self.0.iter_mut().find(|c| c["type"] == update.kind) else {
            self.0.push(json!({
                "type": update.kind,
                "status": update.status,
                "reason": update.reason,
                "message": update.message,
                "lastTransitionTime": now,
            }));
            return true;
        };
        let same = old["status"] == update.status
            && old["reason"] == update.reason
            && old["message"] == update.message;
        if old["status"] != update.status {
            old["lastTransitionTime"] = now;
        }
        old["status"] = json!(update.status);
        old["reason"] = json!(update.reason);
        old["message"] = json!(update.message);
        !same
    }

    /// Sets one field of an existing condition.
    pub fn set_field(&mut self, kind: &str, field: &str, value: Value) {
        if let Some(condition) = self.0.iter_mut().find(|c| c["type"] == kind) {
            condition[field] = value;
        }
    }

    /// Removes a condition if it is present.
    pub fn remove(&mut self, kind: &str) {
        self.0.retain(|condition| condition["type"] != kind);
    }

    /// The list for a status patch. `Null` if it is empty.
    pub fn to_json(&self) -> Value {
        match self.0.is_empty() {
            true => Value::Null,
            false => Value::Array(self.0.clone()),
        }
    }
}

/// A merge patch of the top-level fields of `desired` that differ from `old`, or `None` if none does. `Null`
/// and zero both count as absent.
pub fn diff_patch(old: &impl Serialize, desired: Value) -> Option<Value> {
    let old = json!(old);
    let Value::Object(desired) = desired else {
        return None;
    };
    let absent = |value: &Value| value.is_null() || *value == json!(0);
    let mut changed = Map::new();
    for (field, value) in desired {
        let before = &old[&field];
        let same = *before == value || absent(before) && absent(&value);
        if !same {
            changed.insert(field, value);
        }
    }
    (!changed.is_empty()).then_some(Value::Object(changed))
}
