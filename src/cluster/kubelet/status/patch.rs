//! Computes the strategic merge patch from a pod's reported status to its current one.
//!
//! Conditions are merged by type, so those of other writers are never touched, even under concurrent writes.
//! All other lists belong to the node and are replaced.

use serde_json::{Map, Value, json};

use crate::allocations::RESIZE_PENDING;
use crate::status::conditions::RESIZING;

/// The fields that the agent clears when it no longer sets them.
const CLEARABLE_FIELDS: [&str; 2] = ["reason", "message"];

/// `None` if nothing has changed.
pub(crate) fn patch(old: &Value, new: &Value) -> Option<Value> {
    let mut changed = Map::new();
    for (field, value) in new.as_object().into_iter().flatten() {
        let before = &old[field];
        match field.as_str() {
            "conditions" => {
                let items = changed_conditions(before, value);
                if !items.is_empty() {
                    changed.insert(field.clone(), items.into());
                }
            }
            _ if before == value => {}
            // Without the `replace` directive, these lists would be merged by `ip`.
            "podIPs" | "hostIPs" => {
                let mut items = value.as_array().cloned().unwrap_or_default();
                if before.as_array().is_some_and(|old| !old.is_empty()) {
                    items.push(json!({ "$patch": "replace" }));
                }
                changed.insert(field.clone(), items.into());
            }
            _ => {
                changed.insert(field.clone(), replacing(before, value));
            }
        }
    }
    for field in CLEARABLE_FIELDS {
        if new[field].is_null() && !old[field].is_null() && new["phase"] != old["phase"] {
            changed.insert(field.to_owned(), Value::Null);
        }
    }
    (!changed.is_empty()).then_some(Value::Object(changed))
}

/// `new`, with a null for each key that only `old` has. Maps would otherwise be merged.
fn replacing(old: &Value, new: &Value) -> Value {
    let mut patch = new.clone();
    if let (Some(old), true) = (old.as_object(), new.is_object()) {
        for (key, before) in old {
            patch[key] = replacing(before, &new[key]);
        }
    }
    patch
}

/// The changed conditions, with a stale `reason` or `message` set to null.
fn changed_conditions(old: &Value, new: &Value) -> Vec<Value> {
    let empty = Vec::new();
    let old = old.as_array().unwrap_or(&empty);
    let new = new.as_array().unwrap_or(&empty);
    let mut changed = Vec::new();
    for kind in [RESIZING, RESIZE_PENDING] {
        let is_in = |all: &[Value]| all.iter().any(|condition| condition["type"] == kind);
        if is_in(old) && !is_in(new) {
            changed.push(json!({ "type": kind, "$patch": "delete" }));
        }
    }
    for condition in new {
        let before = old.iter().find(|old| old["type"] == condition["type"]);
        let before = before.unwrap_or(&Value::Null);
        let differs = |field: &&str| before[*field] != condition[*field];
        if !["status", "reason", "message", "observedGeneration"]
            .iter()
            .any(differs)
        {
            continue;
        }
        let mut condition = condition.clone();
        for field in CLEARABLE_FIELDS {
            if condition[field].is_null() && !before[field].is_null() {
                condition[field] = Value::Null;
            }
        }
        changed.push(condition);
    }
    changed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patch_contains_only_changes() {
        let old = json!({
            "phase": "Pending", "qosClass": "BestEffort", "podIPs": [{ "ip": "10.0.0.1" }],
            "conditions": [
                { "type": "PodScheduled", "status": "True" },
                { "type": "Ready", "status": "False", "reason": "ContainersNotReady" },
            ],
        });
        let same = json!({
            "phase": "Pending",
            "conditions": [{ "type": "Ready", "status": "False", "reason": "ContainersNotReady" }],
        });
        assert_eq!(patch(&old, &same), None);
        let new = json!({
            "phase": "Running", "podIPs": [{ "ip": "10.0.0.2" }],
            "conditions": [{ "type": "Ready", "status": "True" }],
        });
        let expected = json!({
            "phase": "Running", "podIPs": [{ "ip": "10.0.0.2" }, { "$patch": "replace" }],
            "conditions": [{ "type": "Ready", "status": "True", "reason": null }],
        });
        assert_eq!(patch(&old, &new), Some(expected));
    }
}
