//! JSON patch (RFC 6902), with limits so that a small patch cannot produce a huge object.

use json_patch::{Patch, PatchOperation};
use serde_json::Value;

use orc_kube::kind::ObjectKind;
use orc_kube::{MAX_BYTES, MAX_DEPTH, depth};
use orc_kube::{Reason, Result, Status};

/// The same limit as in kube-apiserver.
const MAX_OPERATIONS: usize = 10_000;

/// Applies all operations. Fails with 413 if a limit is exceeded, 400 for a malformed patch, and 422 if an
/// operation or a `test` fails.
pub(crate) fn apply(
    kind: &ObjectKind,
    name: &str,
    mut value: Value,
    operations: &Value,
) -> Result<Value> {
    let count = operations.as_array().map_or(0, Vec::len);
    if count > MAX_OPERATIONS {
        return Err(Status::new(
            Reason::RequestEntityTooLarge,
            format!(
                "The allowed maximum operations in a JSON patch is {MAX_OPERATIONS}, got {count}"
            ),
        ));
    }
    let patch: Patch = serde_json::from_value(operations.clone())
        .map_err(|error| Status::bad_request(format!("error decoding patch: {error}")))?;
    let mut copied = 0;
    let too_deep = || {
        let message = format!("JSON patch exceeds the maximum nesting depth of {MAX_DEPTH}");
        Status::new(Reason::RequestEntityTooLarge, message)
    };
    for (index, operation) in patch.0.iter().enumerate() {
        if let PatchOperation::Copy(copy) = operation {
            copied += copy.from.resolve(&value).map_or(0, size);
            if copied > MAX_BYTES {
                return Err(Status::new(
                    Reason::RequestEntityTooLarge,
                    format!("JSON patch copy operations exceed the limit of {MAX_BYTES} bytes"),
                ));
            }
        }
        if !is_within_depth_limit(operation, &value) {
            return Err(too_deep());
        }
        // Unlike the RFC, kube-apiserver reads an object's missing member as null. CSI's snapshotter relies on that.
        if let Some((parent, key)) = operation.path().split_back()
            && let Ok(Value::Object(parent)) = parent.resolve_mut(&mut value)
            && !parent.contains_key(&*key.decoded())
        {
            match operation {
                PatchOperation::Test(test) if test.value.is_null() => continue,
                PatchOperation::Replace(_) => {
                    parent.insert(key.decoded().into(), Value::Null);
                }
                _ => {}
            }
        }
        let single = std::slice::from_ref(operation);
        json_patch::patch(&mut value, single).map_err(|error| {
            let resource = kind.group_resource();
            let detail = format!("patch operation {index}: {}", error.kind);
            Status::new(
                Reason::Invalid,
                format!("the server rejected our request due to an error in our request: {resource} {name:?}: {detail}"),
            )
        })?;
    }
    Ok(value)
}

/// Whether the value that an operation inserts stays within the depth limit. Otherwise many small operations
/// could build an object too deep for recursive code.
fn is_within_depth_limit(operation: &PatchOperation, value: &Value) -> bool {
    let inserted = match operation {
        PatchOperation::Add(add) => Some(&add.value),
        PatchOperation::Replace(replace) => Some(&replace.value),
        PatchOperation::Copy(copy) => copy.from.resolve(value).ok(),
        PatchOperation::Move(moved) => moved.from.resolve(value).ok(),
        PatchOperation::Remove(_) | PatchOperation::Test(_) => None,
    };
    inserted
        .is_none_or(|inserted| operation.path().count() + depth(inserted, MAX_DEPTH) <= MAX_DEPTH)
}

fn size(value: &Value) -> usize {
    match value {
        Value::Array(items) => 2 + items.iter().map(|item| 1 + size(item)).sum::<usize>(),
        Value::Object(map) => {
            2 + map
                .iter()
                .map(|(key, item)| 4 + key.len() + size(item))
                .sum::<usize>()
        }
        Value::String(text) => 2 + text.len(),
        _ => 8,
    }
}

#[cfg(test)]
mod tests {
    #![expect(
        clippy::needless_pass_by_value,
        reason = "tests pass json! literals by value"
    )]

    use super::*;
    use orc_kube::kinds::CONFIG_MAP;
    use serde_json::json;

    fn patched(value: Value, operations: Value) -> Result<Value> {
        apply(&CONFIG_MAP, "a", value, &operations)
    }

    #[test]
    fn applies_operations_in_order() {
        let value = json!({ "a": [1, 2], "b/c": { "x": 1 } });
        let operations = json!([
            { "op": "test", "path": "/a/0", "value": 1 },
            { "op": "add", "path": "/a/-", "value": 3 },
            { "op": "remove", "path": "/a/0" },
            { "op": "replace", "path": "/b~1c/x", "value": null },
            { "op": "copy", "from": "/a", "path": "/d" },
            { "op": "move", "from": "/b~1c", "path": "/e" },
        ]);
        let expected = json!({ "a": [2, 3], "d": [2, 3], "e": { "x": null } });
        assert_eq!(patched(value, operations).unwrap(), expected);
    }

    #[test]
    fn a_missing_member_is_null() {
        let operations = json!([
            { "op": "test", "path": "/a", "value": null },
            { "op": "replace", "path": "/b", "value": 1 },
        ]);
        assert_eq!(patched(json!({}), operations).unwrap(), json!({ "b": 1 }));
        let nested = json!([{ "op": "replace", "path": "/a/b", "value": 1 }]);
        assert_eq!(patched(json!({}), nested).unwrap_err().code(), 422);
    }

    #[test]
    fn rejects_invalid_patches() {
        for (operations, code) in [
            (json!([{ "op": "test", "path": "/a", "value": 2 }]), 422),
            (json!([{ "op": "remove", "path": "/b" }]), 422),
            (json!([{ "op": "grow", "path": "/a" }]), 400),
            (json!({ "op": "remove", "path": "/a" }), 400),
            (
                Value::from(vec![
                    json!({ "op": "test", "path": "/a", "value": 1 });
                    10_001
                ]),
                413,
            ),
        ] {
            let status = patched(json!({ "a": 1 }), operations).unwrap_err();
            assert_eq!(status.code(), code, "{status}");
        }
    }

    #[test]
    fn limits_nesting_depth() {
        let mut path = String::from("/a");
        let mut operations = vec![json!({ "op": "add", "path": path, "value": {} })];
        for _ in 0..2000 {
            path += "/a";
            operations.push(json!({ "op": "add", "path": path, "value": {} }));
        }
        let status = patched(json!({}), operations.into()).unwrap_err();
        assert_eq!(status.code(), 413);
        let wrap = [
            json!({ "op": "move", "from": "/a", "path": "/b" }),
            json!({ "op": "add", "path": "/a", "value": {} }),
            json!({ "op": "move", "from": "/b", "path": "/a/a" }),
        ];
        let operations: Vec<Value> = (0..3000).map(|index| wrap[index % 3].clone()).collect();
        let status = patched(json!({ "a": {} }), operations.into()).unwrap_err();
        assert_eq!(status.code(), 413);
    }

    #[test]
    fn limits_copied_bytes() {
        let mut operations = Vec::new();
        for _ in 0..60 {
            operations.push(json!({ "op": "copy", "from": "/a", "path": "/a/-" }));
            operations.push(json!({ "op": "copy", "from": "/a", "path": "/a/-" }));
        }
        let status = patched(json!({ "a": ["x".repeat(100)] }), operations.into()).unwrap_err();
        assert_eq!(status.code(), 413);
    }
}
