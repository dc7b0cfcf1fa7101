//! Traversals of a structural schema and an object: pruning, defaulting and merge semantics.

use orc_kube::field::Path;
use orc_kube::json::{fields, strings, text};
use orc_kube::schema::{Field, Leaf, MergeStrategy, Shape, shapes};
use serde_json::{Map, Value, json};

pub(super) const PRESERVE_UNKNOWN: &str = "x-kubernetes-preserve-unknown-fields";
pub(super) const LIST_TYPE: &str = "x-kubernetes-list-type";
pub(super) const LIST_KEYS: &str = "x-kubernetes-list-map-keys";
pub(super) const INT_OR_STRING: &str = "x-kubernetes-int-or-string";
pub(super) const EMBEDDED: &str = "x-kubernetes-embedded-resource";

/// Calls `visitor` on a schema and all its subschemas.
pub(crate) fn visit(schema: &mut Value, visitor: &mut dyn FnMut(&mut Map<String, Value>)) {
    let Value::Object(node) = schema else {
        return;
    };
    visitor(node);
    for (keyword, child) in node {
        match (keyword.as_str(), child) {
            ("properties", Value::Object(subschemas)) => subschemas
                .values_mut()
                .for_each(|subschema| visit(subschema, visitor)),
            ("allOf" | "anyOf" | "oneOf", Value::Array(subschemas)) => {
                subschemas
                    .iter_mut()
                    .for_each(|subschema| visit(subschema, visitor));
            }
            ("items" | "additionalProperties" | "not", subschema) => visit(subschema, visitor),
            _ => {}
        }
    }
}

/// Calls `visitor` on a value and on everything in it that has a schema.
pub(super) fn walk(
    schema: &Value,
    value: &Value,
    path: &Path,
    visitor: &mut dyn FnMut(&Value, &Value, &Path),
) {
    visitor(schema, value, path);
    for (name, value) in value.as_object().into_iter().flatten() {
        if let Some(field) = field_schema(schema, name) {
            walk(field, value, &path.child(name), visitor);
        }
    }
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        walk(&schema["items"], item, &path.index(index), visitor);
    }
}

/// Resolves a path such as `.a['b.c']`, which cannot lead through a list. Returns it appended to `path`,
/// and the schema at its end.
pub(super) fn resolve<'s>(
    mut schema: &'s Value,
    mut rest: &str,
    path: &Path,
) -> Option<(Path, &'s Value)> {
    let mut path = path.clone();
    while !rest.is_empty() {
        let name;
        (name, rest) = match rest.strip_prefix("['") {
            Some(quoted) => quoted.split_once("']")?,
            None => {
                let plain = rest.strip_prefix('.')?;
                plain.split_at(plain.find(['.', '[']).unwrap_or(plain.len()))
            }
        };
        path = if schema["properties"].is_object() {
            path.child(name)
        } else {
            path.key(name)
        };
        schema = field_schema(schema, name)?;
    }
    Some((path, schema))
}

/// The item of the list `old` that has the keys of `item`, if the list is of type `map`.
pub(super) fn old_item<'v>(
    schema: &Value,
    item: &Value,
    old: Option<&'v Value>,
) -> Option<&'v Value> {
    let items = old?.as_array().filter(|_| schema[LIST_TYPE] == "map")?;
    items
        .iter()
        .find(|old| strings(schema, LIST_KEYS).all(|key| old[key] == item[key]))
}

/// The schema of a field or of a map's value.
pub(super) fn field_schema<'s>(schema: &'s Value, name: &str) -> Option<&'s Value> {
    let additional = schema
        .get("additionalProperties")
        .filter(|additional| **additional != false);
    schema["properties"].get(name).or(additional)
}

/// The identity of an item in a list of type `set` or `map`.
pub(super) fn item_key(schema: &Value, item: &Value) -> Option<Value> {
    match text(schema, LIST_TYPE) {
        "set" => Some(item.clone()),
        "map" => Some(Value::Object(
            strings(schema, LIST_KEYS)
                .map(|key| (key.to_owned(), item[key].clone()))
                .collect(),
        )),
        _ => None,
    }
}

/// Removes unknown fields, and `null` where the schema does not allow it. Returns the paths of the unknown
/// fields.
pub(super) fn prune(schema: &Value, object: &mut Map<String, Value>) -> Vec<String> {
    let mut unknown = Vec::new();
    prune_fields(schema, object, (true, false), &Path::new(""), &mut unknown);
    unknown
}

fn prune_fields(
    schema: &Value,
    object: &mut Map<String, Value>,
    (is_resource, preserves): (bool, bool),
    path: &Path,
    unknown: &mut Vec<String>,
) {
    if schema[EMBEDDED] == true
        && let Some(Value::Object(metadata)) = object.get_mut("metadata")
    {
        metadata.retain(|name, value| {
            let is_known = shapes().field(&shapes().metadata(), name).is_some();
            if !is_known {
                unknown.push(path.child("metadata").child(name).to_string());
            }
            // It has a Go type, which omits what is empty.
            is_known && !value.is_null() && *value != json!({}) && *value != json!([])
        });
    }
    object.retain(|name, value| match field_schema(schema, name) {
        _ if is_resource && matches!(name.as_str(), "apiVersion" | "kind" | "metadata") => true,
        Some(field) => {
            if !schema["properties"].is_object() {
                default_null(field, value);
            }
            prune_value(field, value, false, &path.child(name), unknown);
            !value.is_null() || field["nullable"] == true || !field.is_object()
        }
        None if preserves || schema[PRESERVE_UNKNOWN] == true => true,
        None => {
            unknown.push(path.child(name).to_string());
            false
        }
    });
}

fn prune_value(
    schema: &Value,
    value: &mut Value,
    preserves: bool,
    path: &Path,
    unknown: &mut Vec<String>,
) {
    match value {
        Value::Object(object) => prune_fields(
            schema,
            object,
            (schema[EMBEDDED] == true, preserves),
            path,
            unknown,
        ),
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                prune_value(
                    &schema["items"],
                    item,
                    preserves || schema[PRESERVE_UNKNOWN] == true,
                    &path.index(index),
                    unknown,
                );
            }
        }
        // Go does not tell `1.0` from `1`, and some languages write every number with a fraction.
        Value::Number(number) if number.is_f64() => {
            if let Some(whole) = number
                .as_f64()
                .filter(|float| float.fract() == 0.0 && float.abs() < 9e15)
            {
                *value = (whole as i64).into();
            }
        }
        _ => {}
    }
}

/// The unknown fields that an apply may not have. Those of an object without `properties`, and those anywhere below
/// `x-kubernetes-preserve-unknown-fields`, are at most pruned.
pub(super) fn undeclared_fields(
    schema: &Value,
    value: &Value,
    is_root: bool,
    path: &Path,
) -> Vec<String> {
    let mut found = Vec::new();
    if schema[PRESERVE_UNKNOWN] == true {
        return found;
    }
    let is_resource = is_root || schema[EMBEDDED] == true;
    for (name, value) in value.as_object().into_iter().flatten() {
        match field_schema(schema, name) {
            _ if is_resource && matches!(name.as_str(), "apiVersion" | "kind" | "metadata") => {}
            Some(field) => found.extend(undeclared_fields(field, value, false, &path.child(name))),
            None if fields(schema, "properties").next().is_some() => {
                found.push(path.child(name).to_string());
            }
            None => {}
        }
    }
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        found.extend(undeclared_fields(
            &schema["items"],
            item,
            false,
            &path.index(index),
        ));
    }
    found
}

/// Replaces a `null` that the schema does not allow with its default.
fn default_null(schema: &Value, value: &mut Value) {
    if value.is_null() && schema["nullable"] != true {
        value.clone_from(&schema["default"]);
    }
}

pub(super) fn default_fields(schema: &Value, object: &mut Map<String, Value>) {
    for (name, field) in fields(schema, "properties") {
        if let Some(default) = field.get("default").filter(|_| !object.contains_key(name)) {
            object.insert(name.clone(), default.clone());
        }
    }
    for (name, value) in object {
        if let Some(field) = field_schema(schema, name) {
            default_value(field, value);
        }
    }
}

pub(super) fn default_value(schema: &Value, value: &mut Value) {
    default_null(schema, value);
    match value {
        Value::Object(object) => default_fields(schema, object),
        Value::Array(items) => items
            .iter_mut()
            .for_each(|item| default_value(&schema["items"], item)),
        _ => {}
    }
}

/// Whether pruning would change a value.
pub(super) fn has_unknown_fields(schema: &Value, value: &Value) -> bool {
    let mut unknown = Vec::new();
    prune_value(
        schema,
        &mut value.clone(),
        false,
        &Path::new(""),
        &mut unknown,
    );
    !unknown.is_empty()
}

/// The merge semantics of the schema's objects, for server-side apply.
pub(super) fn root_shape(schema: &Value) -> Shape {
    let mut properties: std::collections::BTreeMap<_, _> =
        fields(schema, "properties").map(named_field).collect();
    properties.insert("metadata".to_owned(), field(shapes().metadata()));
    Shape::Fields(properties)
}

fn field(shape: Shape) -> Field {
    Field {
        shape,
        patch_key: None,
        retain_keys: false,
    }
}

fn named_field((name, schema): (&String, &Value)) -> (String, Field) {
    (name.clone(), field(shape(schema)))
}

fn shape(schema: &Value) -> Shape {
    let list = |merging| Shape::List(Box::new(shape(&schema["items"])), merging);
    match (text(schema, "type"), text(schema, LIST_TYPE)) {
        ("array", "set") => list(MergeStrategy::Set),
        ("array", "map") => list(MergeStrategy::Keys(
            strings(schema, LIST_KEYS)
                .map(|key| {
                    (
                        key.to_owned(),
                        schema["items"]["properties"][key].get("default").cloned(),
                    )
                })
                .collect(),
        )),
        ("object", _) if schema["x-kubernetes-map-type"] == "atomic" => Shape::Leaf(Leaf::Any),
        ("object", _) if schema[EMBEDDED] == true => root_shape(schema),
        ("object", _) if schema["additionalProperties"].is_object() => Shape::Map(
            Box::new(shape(&schema["additionalProperties"])),
            MergeStrategy::Keys(Vec::new()),
        ),
        ("", _) if !schema["properties"].is_object() => Shape::Untyped,
        ("object" | "", _) => {
            Shape::Fields(fields(schema, "properties").map(named_field).collect())
        }
        _ => Shape::Leaf(Leaf::Any),
    }
}
