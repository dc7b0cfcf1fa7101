//! Converts the kinds' schemas to OpenAPI: rewrites references and adds the list merge extensions.

use std::sync::Arc;

use serde_json::{Map, Value, json};

use crate::custom;
use orc_kube::kind::ObjectKind;
use orc_kube::kinds::CONFIG_MAP;
use orc_kube::schema::{MergeRule, definition_name, definitions, merge_rules};

/// The OpenAPI version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Version {
    V2,
    V3,
}

/// Selects from `all` the schemas of `kinds` and every schema that they reference, transitively.
pub(super) fn reachable(kinds: &[&ObjectKind], all: &Map<String, Value>) -> Value {
    let mut pending: Vec<String> = kinds.iter().map(|kind| definition_name(kind)).collect();
    let mut found = Map::new();
    while let Some(name) = pending.pop() {
        if let Some(schema) = all.get(&name)
            && !found.contains_key(&name)
        {
            collect_refs(schema, &mut pending);
            found.insert(name, schema.clone());
        }
    }
    found.into()
}

/// All schemas of these kinds, in the format of an OpenAPI version.
pub(super) fn build_all(
    version: Version,
    built_in: &[&ObjectKind],
    custom: &[Arc<custom::Version>],
) -> Map<String, Value> {
    // Custom kinds reuse the metadata schema of a built-in kind; any one will do.
    let mut all = definitions(&[built_in, &[&CONFIG_MAP]].concat());
    let common = all[&definition_name(&CONFIG_MAP)]["properties"].clone();
    for served in custom {
        let mut schema = served.schema();
        let add_common = |properties: &mut Value| {
            for field in ["apiVersion", "kind", "metadata"] {
                properties[field] = common[field].clone();
            }
        };
        add_common(&mut schema["properties"]);
        custom::visit_schema(&mut schema, &mut |node| {
            if node.get("x-kubernetes-embedded-resource") == Some(&Value::Bool(true)) {
                add_common(node.entry("properties").or_insert(Value::Null));
            }
        });
        // OpenAPI v2 clients reject every field that is not in `properties`.
        if version == Version::V2 && schema["x-kubernetes-preserve-unknown-fields"] == true {
            schema = json!({ "type": "object" });
        }
        if version == Version::V2 {
            custom::visit_schema(&mut schema, &mut lower_to_v2);
        }
        all.insert(definition_name(served.kind), schema);
    }
    for rule in merge_rules() {
        if let Some(schema) = all.get_mut(rule.definition) {
            add_merge_extensions(schema, rule);
        }
    }
    for kind in built_in
        .iter()
        .copied()
        .chain(custom.iter().map(|version| version.kind))
    {
        if let Some(schema) = all.get_mut(&definition_name(kind)) {
            let (group, version, kind) = (kind.group, kind.version, kind.kind);
            schema["x-kubernetes-group-version-kind"] =
                json!([{ "group": group, "version": version, "kind": kind }]);
        }
    }
    for (name, schema) in &mut all {
        // `k8s_openapi` takes any JSON for an object, and has alternatives that version 2 cannot express.
        if let Value::Object(schema) = schema {
            schema.retain(|keyword, _| match keyword.as_str() {
                "type" => !name.ends_with(".apiextensions.v1.JSON"),
                "oneOf" => version == Version::V3,
                _ => true,
            });
        }
        rewrite_refs(schema, version);
    }
    all
}

/// Drops what version 2 cannot express, so that kubectl refuses no object that the schema allows.
fn lower_to_v2(node: &mut Map<String, Value>) {
    let is_nullable = |schema: &Value| schema["nullable"] == true;
    let mut required = node.remove("required").unwrap_or_default();
    if let Some(names) = required.as_array_mut() {
        names.retain(|name| {
            let field = node
                .get("properties")
                .zip(name.as_str())
                .and_then(|(fields, name)| fields.get(name));
            !field
                .or(node.get("additionalProperties"))
                .is_some_and(is_nullable)
        });
        if !names.is_empty() {
            node.insert("required".to_owned(), required);
        }
    }
    let is_open = ["nullable", "x-kubernetes-preserve-unknown-fields"]
        .iter()
        .any(|keyword| node.get(*keyword) == Some(&Value::Bool(true)));
    node.retain(|keyword, _| match keyword.as_str() {
        "allOf" | "anyOf" | "not" | "nullable" | "oneOf" => false,
        "items" | "properties" | "type" => !is_open,
        _ => true,
    });
}

/// Adds the `x-kubernetes-*` merge extensions for a field, or for the definition itself, to its schema.
fn add_merge_extensions(schema: &mut Value, rule: &MergeRule) {
    let target = match rule.field {
        "" => schema,
        field => &mut schema["properties"][field],
    };
    let is_list = target["type"] == "array";
    match (rule.apply, is_list) {
        ("", _) => {}
        ("atomic", false) => target["x-kubernetes-map-type"] = "atomic".into(),
        ("atomic" | "set", true) => target["x-kubernetes-list-type"] = rule.apply.into(),
        (_, false) => {}
        (keys, true) => {
            target["x-kubernetes-list-type"] = "map".into();
            target["x-kubernetes-list-map-keys"] = keys.split(',').collect();
        }
    }
    let strategy = match (rule.patch, rule.retain_keys) {
        ("", false) => return,
        ("", true) => "retainKeys",
        (_, false) => "merge",
        (_, true) => "merge,retainKeys",
    };
    target["x-kubernetes-patch-strategy"] = strategy.into();
    if !matches!(rule.patch, "" | "set") {
        target["x-kubernetes-patch-merge-key"] = rule.patch.into();
    }
}

/// Rewrites JSON Schema references to OpenAPI's form. In v3, a `$ref` with siblings is wrapped in `allOf`,
/// because siblings of `$ref` are ignored.
fn rewrite_refs(value: &mut Value, version: Version) {
    match value {
        Value::Object(map) => {
            map.retain(|key, value| key != "$schema" || !value.is_string());
            if let Some(Value::String(reference)) = map.get_mut("$ref") {
                let name = reference.rsplit('/').next().unwrap_or_default();
                let reference = match version {
                    Version::V2 => format!("#/definitions/{name}"),
                    Version::V3 => format!("#/components/schemas/{name}"),
                };
                map.insert("$ref".to_owned(), reference.into());
                if version == Version::V3
                    && map.len() > 1
                    && let Some(reference) = map.remove("$ref")
                {
                    map.insert("allOf".to_owned(), json!([{ "$ref": reference }]));
                }
            }
            for child in map.values_mut() {
                rewrite_refs(child, version);
            }
        }
        Value::Array(items) => {
            for item in items {
                rewrite_refs(item, version);
            }
        }
        _ => {}
    }
}

/// Collects the names of all schemas that a schema references.
fn collect_refs(value: &Value, found: &mut Vec<String>) {
    match value {
        Value::Object(map) => {
            if let Some(Value::String(reference)) = map.get("$ref") {
                found.extend(reference.rsplit('/').next().map(str::to_owned));
            }
            map.values().for_each(|child| collect_refs(child, found));
        }
        Value::Array(items) => items.iter().for_each(|item| collect_refs(item, found)),
        _ => {}
    }
}
