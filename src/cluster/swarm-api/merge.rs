//! Three-way merge for objects that other clients also change.
//!
//! The new desired state is compared with the previous one, and only the difference is applied to the live
//! object, as in `kubectl apply`. Lists of named items are merged by key.

use serde_json::{Map, Value};

/// The fields that identify an item within its list.
const MERGE_KEYS: [&str; 3] = ["mountPath", "name", "containerPort"];

/// Applies the difference between `before` and `after` to `live`.
pub(crate) fn merge(before: &Value, after: &Value, live: &Value) -> Value {
    match (before, after, live) {
        _ if before == after => live.clone(),
        (_, Value::Object(after), Value::Object(live)) => {
            let empty = Map::new();
            let before = before.as_object().unwrap_or(&empty);
            merge_fields(before, after, live).into()
        }
        (_, Value::Array(after), Value::Array(live)) => {
            let before = before.as_array().map(Vec::as_slice).unwrap_or_default();
            match merge_key([before, after, live]) {
                Some(key) => merge_items(key, before, after, live).into(),
                None => after.clone().into(),
            }
        }
        _ => after.clone(),
    }
}

fn merge_fields(
    before: &Map<String, Value>,
    after: &Map<String, Value>,
    live: &Map<String, Value>,
) -> Map<String, Value> {
    let mut merged = live.clone();
    for field in before.keys().filter(|field| !after.contains_key(*field)) {
        merged.remove(field);
    }
    for (field, value) in after {
        let before = before.get(field).unwrap_or(&Value::Null);
        let value = match live.get(field) {
            Some(live) => merge(before, value, live),
            // Another client removed a field that this update does not change.
            None if before == value => continue,
            None => value.clone(),
        };
        merged.insert(field.clone(), value);
    }
    merged
}

/// The first merge key that all items have.
fn merge_key(lists: [&[Value]; 3]) -> Option<&'static str> {
    let mut keys = MERGE_KEYS.into_iter();
    keys.find(|key| {
        let mut all = lists.iter().copied().flatten();
        all.all(|item| item.get(key).is_some())
    })
}

fn merge_items(key: &str, before: &[Value], after: &[Value], live: &[Value]) -> Vec<Value> {
    let find = |list: &[Value], item: &Value| -> Option<Value> {
        list.iter().find(|other| other[key] == item[key]).cloned()
    };
    let desired = after.iter().map(|item| match find(live, item) {
        Some(live) => merge(&find(before, item).unwrap_or(Value::Null), item, &live),
        None => item.clone(),
    });
    let foreign = live
        .iter()
        .filter(|item| find(before, item).is_none() && find(after, item).is_none());
    desired.chain(foreign.cloned()).collect()
}

/// The RFC 7396 merge patch that turns `from` into `to`. `None` if they are equal.
pub fn merge_patch(from: &Value, to: &Value) -> Option<Value> {
    let (Value::Object(old), Value::Object(new)) = (from, to) else {
        return (from != to).then(|| to.clone());
    };
    let removed = old.keys().filter(|field| !new.contains_key(*field));
    let mut patch: Map<String, Value> = removed.map(|field| (field.clone(), Value::Null)).collect();
    for (field, value) in new {
        let changed = match old.get(field) {
            Some(old) => merge_patch(old, value),
            None => Some(value.clone()),
        };
        if let Some(changed) = changed {
            patch.insert(field.clone(), changed);
        }
    }
    (!patch.is_empty()).then(|| patch.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn merge_applies_only_changed_fields() {
        let before = json!({
            "replicas": 1, "gone": true, "kept": 1,
            "containers": [{ "name": "web", "image": "web:1", "env": [{ "name": "A", "value": "1" }] }],
        });
        let after = json!({
            "replicas": 1, "kept": 1,
            "containers": [{ "name": "web", "image": "web:2", "env": [{ "name": "B", "value": "2" }] }],
        });
        let live = json!({
            "replicas": 5, "gone": true, "theirs": 7,
            "containers": [
                { "name": "web", "image": "web:1", "tty": true,
                  "env": [{ "name": "A", "value": "1" }, { "name": "C", "value": "3" }] },
                { "name": "sidecar", "image": "log:1" },
            ],
        });
        let merged = merge(&before, &after, &live);
        let expected = json!({
            "replicas": 5, "theirs": 7,
            "containers": [
                { "name": "web", "image": "web:2", "tty": true,
                  "env": [{ "name": "B", "value": "2" }, { "name": "C", "value": "3" }] },
                { "name": "sidecar", "image": "log:1" },
            ],
        });
        assert_eq!(merged, expected);
        let patch = merge_patch(&live, &merged).unwrap();
        assert_eq!(patch["gone"], Value::Null);
        assert_eq!(patch.as_object().unwrap().len(), 2);
        assert_eq!(merge_patch(&live, &live), None);
    }
}
