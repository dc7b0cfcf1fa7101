//! Strategic merge patch: a merge patch with list merge keys and directives.
//!
//! See
//! <https://github.com/kubernetes/community/blob/master/contributors/devel/sig-api-machinery/strategic-merge-patch.md>.
//! Edge cases follow `k8s.io/apimachinery/pkg/util/strategicpatch`.

use serde_json::{Map, Value};

use orc_kube::kind::ObjectKind;
use orc_kube::schema::{Field, Shape, Shapes, shapes};
use orc_kube::{MAX_DEPTH, depth};
use orc_kube::{Result, Status};

const DIRECTIVE: &str = "$patch";
const DELETE_FROM: &str = "$deleteFromPrimitiveList/";
const ORDER: &str = "$setElementOrder/";
const RETAIN: &str = "$retainKeys";

/// Applies a patch. Fails with 400 for an invalid directive.
pub(crate) fn apply(kind: &ObjectKind, value: Value, patch: &Value) -> Result<Value> {
    if depth(patch, MAX_DEPTH) > MAX_DEPTH {
        return Err(Status::bad_request(format!(
            "patch exceeds the maximum nesting depth of {MAX_DEPTH}"
        )));
    }
    let (Value::Object(value), Value::Object(patch)) = (value, patch) else {
        return Err(Status::bad_request(
            "a strategic merge patch must be a JSON object",
        ));
    };
    let shapes = shapes();
    let merger = Merger { shapes };
    let merged = merger.merge_object(Some(&shapes.kind_shape(kind)), value, patch)?;
    Ok(merged.unwrap_or_default().into())
}

struct Merger {
    shapes: &'static Shapes,
}

impl Merger {
    /// Returns `None` if the patch deletes the object.
    fn merge_object(
        &self,
        shape: Option<&Shape>,
        mut value: Map<String, Value>,
        patch: &Map<String, Value>,
    ) -> Result<Option<Map<String, Value>>> {
        match directive(patch)? {
            Some("replace") => return Ok(Some(without_directives(patch))),
            Some("delete") => return Ok(None),
            _ => {}
        }
        if let Some(retained) = patch.get(RETAIN) {
            retain(&mut value, retained, patch)?;
        }
        for (name, change) in patch {
            if name.starts_with(DELETE_FROM) || name.starts_with(ORDER) {
                // List directives are applied with the list itself, or here if the patch does not contain the
                // list.
                let list = name
                    .split_once('/')
                    .map(|(_, list)| list)
                    .unwrap_or_default();
                let handled_elsewhere = patch.contains_key(list)
                    || name.starts_with(ORDER)
                        && patch.contains_key(&format!("{DELETE_FROM}{list}"));
                if !handled_elsewhere {
                    self.merge_list_field(shape, &mut value, list, &[], patch)?;
                }
                continue;
            }
            if name.starts_with('$') {
                continue;
            }
            self.merge_field(shape, &mut value, name, change, patch)?;
        }
        Ok(Some(value))
    }

    fn merge_field(
        &self,
        shape: Option<&Shape>,
        value: &mut Map<String, Value>,
        name: &str,
        change: &Value,
        patch: &Map<String, Value>,
    ) -> Result<()> {
        let field_shape = shape.and_then(|shape| self.shapes.child(shape, name));
        match change {
            Value::Null => {
                value.remove(name);
            }
            Value::Object(change) => {
                let old = match value.remove(name) {
                    Some(Value::Object(old)) => old,
                    _ => Map::new(),
                };
                if let Some(merged) = self.merge_object(field_shape, old, change)? {
                    value.insert(name.to_owned(), merged.into());
                }
            }
            Value::Array(items) => self.merge_list_field(shape, value, name, items, patch)?,
            change => {
                value.insert(name.to_owned(), change.clone());
            }
        }
        Ok(())
    }

    fn merge_list_field(
        &self,
        shape: Option<&Shape>,
        value: &mut Map<String, Value>,
        name: &str,
        items: &[Value],
        patch: &Map<String, Value>,
    ) -> Result<()> {
        let field = shape.and_then(|shape| self.shapes.field(shape, name));
        let order = list_directive(patch, ORDER, name)?;
        let deleted = list_directive(patch, DELETE_FROM, name)?;
        let old = match value.remove(name) {
            Some(Value::Array(old)) => old,
            _ => Vec::new(),
        };
        let merged = match field.and_then(|field| Some((field, field.patch_key.as_deref()?))) {
            // There is nothing to merge with, so items with the same key stay apart, such as a port for TCP and UDP.
            _ if old.is_empty() => items.iter().filter_map(as_new_value).collect(),
            None if patch.contains_key(name) => items.to_vec(),
            None => old,
            Some((_, "")) => merge_primitive_list(&old, items, deleted, order),
            Some((field, key)) => self.merge_keyed_list(field, key, &old, items, order)?,
        };
        value.insert(name.to_owned(), merged.into());
        Ok(())
    }

    /// Merges a list of objects by their merge key.
    fn merge_keyed_list(
        &self,
        field: &Field,
        key: &str,
        old: &[Value],
        patch: &[Value],
        order: &[Value],
    ) -> Result<Vec<Value>> {
        let shape = match &field.shape {
            Shape::List(item, _) => Some(&**item),
            _ => None,
        };
        let replaces = patch.iter().any(|item| is_directive(item, "replace"));
        if replaces {
            let is_plain_item = |item: &&Value| item.get(DIRECTIVE).is_none();
            return Ok(patch.iter().filter(is_plain_item).cloned().collect());
        }
        let mut merged = old.to_vec();
        for item in patch {
            let Value::Object(item) = item else {
                return Err(Status::bad_request(format!(
                    "list items in the patch must be objects with merge key {key:?}"
                )));
            };
            let Some(key_value) = item.get(key) else {
                return Err(Status::bad_request(format!(
                    "map: does not contain declared merge key: {key}"
                )));
            };
            if directive(item)? == Some("delete") {
                merged.retain(|entry| entry.get(key) != Some(key_value));
                continue;
            }
            let position = merged
                .iter()
                .position(|entry| entry.get(key) == Some(key_value));
            match position {
                Some(position) => {
                    let Value::Object(entry) = merged[position].take() else {
                        continue;
                    };
                    let entry = self.merge_object(shape, entry, item)?;
                    merged[position] = entry.unwrap_or_default().into();
                }
                None => {
                    let entry = self.merge_object(shape, Map::new(), item)?;
                    merged.push(entry.unwrap_or_default().into());
                }
            }
        }
        let order = if order.is_empty() { patch } else { order };
        let keys: Vec<&Value> = order.iter().filter_map(|item| item.get(key)).collect();
        let keyed = |item: &Value| item.get(key).cloned().unwrap_or_default();
        Ok(ordered(merged, old, &keys, keyed))
    }
}

/// Merges a list of scalars as a set.
fn merge_primitive_list(
    old: &[Value],
    patch: &[Value],
    deleted: &[Value],
    order: &[Value],
) -> Vec<Value> {
    let mut merged = old.to_vec();
    merged.retain(|item| !deleted.contains(item));
    for item in patch {
        if !merged.contains(item) {
            merged.push(item.clone());
        }
    }
    let order: Vec<&Value> = if order.is_empty() { patch } else { order }
        .iter()
        .collect();
    ordered(merged, old, &order, Value::clone)
}

/// Sorts items by `order`, which is the patch's own order if it has no `$setElementOrder`. Items that are not
/// in `order` keep their position relative to their neighbours, so items that a patch adds come first.
fn ordered(
    merged: Vec<Value>,
    old: &[Value],
    order: &[&Value],
    key: impl Fn(&Value) -> Value,
) -> Vec<Value> {
    let rank = |item: &Value| {
        let key = key(item);
        order.iter().position(|key_value| **key_value == key)
    };
    let (mut named, others): (Vec<_>, Vec<_>) =
        merged.into_iter().partition(|item| rank(item).is_some());
    named.sort_by_key(&rank);
    let position = |item: &Value| old.iter().position(|entry| key(entry) == key(item));
    let mut result = Vec::with_capacity(named.len() + others.len());
    let mut others = others.into_iter().peekable();
    for item in named {
        // As in the Go implementation, a server-only item stays ahead of the items that it preceded.
        while let (Some(other), Some(limit)) = (others.peek(), position(&item)) {
            match position(other) {
                Some(other_position) if other_position < limit => result.extend(others.next()),
                _ => break,
            }
        }
        result.push(item);
    }
    result.extend(others);
    result
}

fn directive(patch: &Map<String, Value>) -> Result<Option<&str>> {
    match patch.get(DIRECTIVE) {
        None => Ok(None),
        Some(Value::String(name)) if ["replace", "delete", "merge"].contains(&name.as_str()) => {
            Ok(Some(name))
        }
        Some(other) => Err(Status::bad_request(format!(
            "unknown patch type found: {other}: `$patch` must be replace, delete or merge"
        ))),
    }
}

fn is_directive(item: &Value, name: &str) -> bool {
    item[DIRECTIVE] == name
}

fn list_directive<'p>(
    patch: &'p Map<String, Value>,
    prefix: &str,
    list: &str,
) -> Result<&'p [Value]> {
    match patch.get(&format!("{prefix}{list}")) {
        None => Ok(&[]),
        Some(Value::Array(items)) => Ok(items),
        Some(_) => Err(Status::bad_request(format!(
            "`{prefix}{list}` must be a list"
        ))),
    }
}

/// Applies `$retainKeys`: keeps only the listed keys. The patch may not set any other.
fn retain(
    value: &mut Map<String, Value>,
    retained: &Value,
    patch: &Map<String, Value>,
) -> Result<()> {
    let Value::Array(retained) = retained else {
        return Err(Status::bad_request(
            "`$retainKeys` must be a list of field names",
        ));
    };
    let is_retained = |name: &String| retained.iter().any(|entry| entry == name.as_str());
    let unlisted = patch
        .iter()
        .find(|(name, change)| !name.starts_with('$') && !change.is_null() && !is_retained(name));
    if let Some((name, _)) = unlisted {
        return Err(Status::bad_request(format!(
            "the patch sets {name:?}, which is not listed in `$retainKeys`"
        )));
    }
    value.retain(|name, _| is_retained(name));
    Ok(())
}

/// A part of a patch that the object has no counterpart for, without nulls and directives.
fn as_new_value(patch: &Value) -> Option<Value> {
    match patch {
        Value::Object(map) if map.contains_key(DIRECTIVE) => None,
        Value::Object(map) => {
            let fields = map.iter().filter(|(name, value)| {
                !value.is_null()
                    && ![DELETE_FROM, ORDER, RETAIN]
                        .iter()
                        .any(|prefix| name.starts_with(prefix))
            });
            Some(
                fields
                    .filter_map(|(name, value)| Some((name.clone(), as_new_value(value)?)))
                    .collect(),
            )
        }
        Value::Array(items) => Some(items.iter().filter_map(as_new_value).collect()),
        _ => Some(patch.clone()),
    }
}

fn without_directives(patch: &Map<String, Value>) -> Map<String, Value> {
    patch
        .iter()
        .filter(|(name, value)| !name.starts_with('$') && !value.is_null())
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

#[cfg(test)]
mod tests {
    #![expect(
        clippy::needless_pass_by_value,
        reason = "tests pass json! literals by value"
    )]

    use super::*;
    use orc_kube::kinds::{DEPLOYMENT, POD};
    use serde_json::json;

    fn check(kind: &ObjectKind, value: Value, patch: Value, expected: Value) {
        let merged = apply(kind, value, &patch).unwrap();
        assert_eq!(merged, expected, "{patch}");
    }

    fn pod(containers: Value) -> Value {
        json!({ "spec": { "containers": containers } })
    }

    #[test]
    fn merges_lists_by_their_keys() {
        let two = || pod(json!([{ "name": "a", "image": "1" }, { "name": "b", "image": "2" }]));
        check(
            &POD,
            two(),
            pod(json!([{ "name": "b", "image": "3" }, { "name": "c" }])),
            pod(
                json!([{ "name": "a", "image": "1" }, { "name": "b", "image": "3" }, { "name": "c" }]),
            ),
        );
        check(
            &POD,
            two(),
            pod(json!([{ "name": "c" }])),
            pod(
                json!([{ "name": "c" }, { "name": "a", "image": "1" }, { "name": "b", "image": "2" }]),
            ),
        );
        check(
            &POD,
            two(),
            pod(json!([{ "name": "a", "$patch": "delete" }])),
            pod(json!([{ "name": "b", "image": "2" }])),
        );
        check(
            &POD,
            two(),
            pod(json!([{ "$patch": "replace" }, { "name": "z" }])),
            pod(json!([{ "name": "z" }])),
        );
        check(
            &POD,
            two(),
            json!({ "spec": {
                "$setElementOrder/containers": [{ "name": "b" }, { "name": "a" }],
                "containers": [{ "name": "a", "image": null }],
            } }),
            pod(json!([{ "name": "b", "image": "2" }, { "name": "a" }])),
        );
        // Only `$setElementOrder`, with a server-only item.
        check(
            &POD,
            pod(json!([{ "name": "x" }, { "name": "a" }, { "name": "b" }])),
            json!({ "spec": { "$setElementOrder/containers": [{ "name": "b" }, { "name": "a" }] } }),
            pod(json!([{ "name": "x" }, { "name": "b" }, { "name": "a" }])),
        );
    }

    #[test]
    fn replaces_lists_without_a_key() {
        let container = |command: Value| pod(json!([{ "name": "a", "command": command }]));
        check(
            &POD,
            container(json!(["x", "y"])),
            container(json!(["z"])),
            container(json!(["z"])),
        );
    }

    #[test]
    fn merges_primitive_lists() {
        let with = |finalizers: Value| json!({ "metadata": { "finalizers": finalizers } });
        check(
            &POD,
            with(json!(["a", "b"])),
            with(json!(["b", "c"])),
            with(json!(["a", "b", "c"])),
        );
        check(
            &POD,
            with(json!(["a", "b"])),
            json!({ "metadata": {
                "$deleteFromPrimitiveList/finalizers": ["a"],
                "$setElementOrder/finalizers": ["c", "b"],
                "finalizers": ["c"],
            } }),
            with(json!(["c", "b"])),
        );
        check(
            &POD,
            with(json!(["a", "b"])),
            json!({ "metadata": { "$deleteFromPrimitiveList/finalizers": ["a"] } }),
            with(json!(["b"])),
        );
    }

    #[test]
    fn replaces_and_retains_objects() {
        check(
            &DEPLOYMENT,
            json!({ "spec": { "strategy": { "type": "RollingUpdate", "rollingUpdate": { "maxSurge": 1 } } } }),
            json!({ "spec": { "strategy": { "$retainKeys": ["type"], "type": "Recreate" } } }),
            json!({ "spec": { "strategy": { "type": "Recreate" } } }),
        );
        check(
            &DEPLOYMENT,
            json!({ "metadata": { "labels": { "a": "1", "b": "2" } } }),
            json!({ "metadata": { "labels": { "$patch": "replace", "c": "3" } } }),
            json!({ "metadata": { "labels": { "c": "3" } } }),
        );
        check(
            &DEPLOYMENT,
            json!({ "metadata": { "labels": { "a": "1" }, "name": "n" } }),
            json!({ "metadata": { "labels": { "$patch": "delete" } } }),
            json!({ "metadata": { "name": "n" } }),
        );
    }

    #[test]
    fn rejects_invalid_directives() {
        for patch in [
            json!({ "spec": { "$patch": "explode" } }),
            pod(json!([{ "image": "x" }])),
            pod(json!(["a"])),
            json!({ "spec": { "$setElementOrder/containers": 1 } }),
            json!({ "spec": { "$retainKeys": ["a"], "b": 1 } }),
            json!([]),
        ] {
            assert_eq!(
                apply(&POD, pod(json!([{ "name": "a" }])), &patch)
                    .unwrap_err()
                    .code(),
                400,
                "{patch}"
            );
        }
    }
}
