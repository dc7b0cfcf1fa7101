//! Checks the schemas of a definition: they must be structural, and their patterns, defaults and rules must be valid.

use std::collections::HashSet;

use orc_base::Result;
use orc_kube::Object;
use orc_kube::field::{Causes, Path};
use orc_kube::json::{fields, has, is_non_empty, items, text};
use serde_json::Value;

use crate::cel::{self, Scope};
use crate::custom::rules;
use crate::custom::schema::{self, INT_OR_STRING, LIST_KEYS, LIST_TYPE, PRESERVE_UNKNOWN};
use crate::custom::validate::Validator;

const AT_ROOT: &str = "at the root";
const UNSUPPORTED: [&str; 6] = [
    "$ref",
    "additionalItems",
    "definitions",
    "dependencies",
    "id",
    "patternProperties",
];

pub(crate) fn check_schemas(
    definition: &Object,
    old: Option<&Object>,
    causes: &mut Causes,
) -> Result<()> {
    let stored = &old.map(expressions).unwrap_or_default();
    let versions = definition.list(&["spec", "versions"]);
    let are_same = versions
        .windows(2)
        .all(|pair| pair[0]["schema"] == pair[1]["schema"]);
    cel::run(|scope| {
        for (index, version) in
            versions
                .iter()
                .enumerate()
                .take(if are_same { 1 } else { usize::MAX })
        {
            let schema = &version["schema"]["openAPIV3Schema"];
            let path = if are_same {
                Path::new("spec.validation")
            } else {
                Path::new("spec.versions").index(index).child("schema")
            };
            let path = path.child("openAPIV3Schema");
            if has(schema, "type") && schema["type"] != "object" {
                causes.invalid(
                    &path.child("type"),
                    schema["type"].clone(),
                    "must be object at the root",
                );
            }
            check_node(scope, stored, schema, &path, AT_ROOT, causes);
            if causes.is_empty()
                && let Validator(Err(message)) = Validator::new(schema)
            {
                causes.invalid(&path, "", &message);
            }
        }
    })
}

/// The patterns and rules of a stored definition, which stay valid even if the checks have become stricter.
fn expressions(definition: &Object) -> HashSet<Value> {
    let mut found = HashSet::new();
    for version in definition.list(&["spec", "versions"]) {
        schema::visit(
            &mut version["schema"]["openAPIV3Schema"].clone(),
            &mut |node| {
                let rules = node.get(rules::KEYWORD).and_then(Value::as_array);
                found.extend(
                    rules
                        .into_iter()
                        .flatten()
                        .chain(node.get("pattern"))
                        .cloned(),
                );
            },
        );
    }
    found
}

fn check_node(
    scope: &Scope,
    stored: &HashSet<Value>,
    schema: &Value,
    path: &Path,
    location: &str,
    causes: &mut Causes,
) {
    match text(schema, "type") {
        "" if schema[PRESERVE_UNKNOWN] == true || schema[INT_OR_STRING] == true => {}
        "" => causes.required(
            &path.child("type"),
            &format!("must not be empty {location}"),
        ),
        "array" if !schema["items"].is_object() => {
            causes.required(&path.child("items"), "must be specified");
        }
        "array" | "boolean" | "integer" | "number" | "object" | "string" => {}
        other => causes.unsupported(
            &path.child("type"),
            other,
            &["array", "boolean", "integer", "number", "object", "string"],
        ),
    }
    for keyword in UNSUPPORTED
        .into_iter()
        .filter(|keyword| is_non_empty(schema, keyword))
    {
        causes.forbidden(&path.child(keyword), &format!("{keyword} is not supported"));
    }
    if let Some(pattern) = schema["pattern"].as_str()
        && !stored.contains(&schema["pattern"])
        && let Err(message) = crate::go_regex::compile(pattern)
    {
        causes.invalid(
            &path.child("pattern"),
            pattern,
            &format!("must be a valid regular expression, but isn't: {message}"),
        );
    }
    if schema["uniqueItems"] == true {
        let message =
            "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
        causes.forbidden(&path.child("uniqueItems"), message);
    }
    if is_non_empty(schema, "properties")
        && has(schema, "additionalProperties")
        && schema["additionalProperties"] != true
    {
        causes.forbidden(
            &path.child("additionalProperties"),
            "additionalProperties and properties are mutual exclusive",
        );
    }
    if schema[LIST_TYPE] == "map" && !is_non_empty(schema, LIST_KEYS) {
        causes.required(
            &path.child(LIST_KEYS),
            "must not be empty if x-kubernetes-list-type is map",
        );
    }
    if let Some(mut default) = schema
        .get("default")
        .filter(|default| !default.is_null())
        .cloned()
    {
        schema::default_value(schema, &mut default);
        let mut errors = Causes::default();
        Validator::new(schema).check(schema, &default, None, &mut errors);
        causes.nest(&path.child("default"), errors);
    }
    for (index, rule) in items(schema, rules::KEYWORD).iter().enumerate() {
        for field in ["rule", "messageExpression"]
            .into_iter()
            .filter(|field| has(rule, field) || *field == "rule")
        {
            let compiled = scope.uses(text(rule, field), "self");
            if !stored.contains(rule)
                && let Err(message) =
                    compiled.and_then(|_| cel::check_rule(rule, field, schema, location == AT_ROOT))
            {
                let path = path.child(rules::KEYWORD).index(index).child(field);
                causes.invalid(
                    &path,
                    text(rule, field),
                    &format!("compilation failed: {message}"),
                );
            }
        }
    }
    for (name, field) in fields(schema, "properties") {
        check_node(
            scope,
            stored,
            field,
            &path.child("properties").key(name),
            "for specified object fields",
            causes,
        );
    }
    for (keyword, location) in [
        ("items", "for specified array items"),
        ("additionalProperties", "for specified object fields"),
    ] {
        if schema[keyword].is_object() {
            check_node(
                scope,
                stored,
                &schema[keyword],
                &path.child(keyword),
                location,
                causes,
            );
        }
    }
}
