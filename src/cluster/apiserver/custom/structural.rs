//! Checks the schemas of a definition: they must be structural, and their patterns, defaults and rules must be valid.

use std::collections::HashSet;

use orc_base::Result;
use orc_kube::Object;
use orc_kube::field::{Causes, Path};
use orc_kube::json::{fields, has, is_non_empty, items, text};
use serde_json::Value;

use crate::cel::{self, Scope};
use crate::custom::extensions::Checker;
use crate::custom::rules;
use crate::custom::schema::{self, INT_OR_STRING, LIST_KEYS, LIST_TYPE, PRESERVE_UNKNOWN};
use crate::custom::validate::Validator;
use crate::formats::has_format;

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
    cel::run(|scope| {
        for (schema, path) in distinct_schemas(definition) {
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
        let mut errors = extension_errors(scope, definition);
        if let Some(old) = old.filter(|_| !errors.is_empty()) {
            errors.remove_known(&extension_errors(scope, old));
        }
        causes.nest(&Path::new(""), errors);
    })
}

/// The schemas of the versions with their paths. As in Kubernetes, one that all share is `spec.validation`.
fn distinct_schemas(definition: &Object) -> Vec<(&Value, Path)> {
    let versions = definition.list(&["spec", "versions"]).iter();
    let schemas = Vec::from_iter(versions.map(|version| &version["schema"]["openAPIV3Schema"]));
    if let [first, rest @ ..] = &schemas[..]
        && rest.iter().all(|other| other == first)
    {
        return vec![(*first, Path::new("spec.validation.openAPIV3Schema"))];
    }
    let path = |index| {
        Path::new("spec.versions")
            .index(index)
            .child("schema.openAPIV3Schema")
    };
    schemas
        .into_iter()
        .enumerate()
        .map(|(index, schema)| (schema, path(index)))
        .collect()
}

fn extension_errors(scope: &Scope, definition: &Object) -> Causes {
    let mut causes = Causes::default();
    let mut checker = Checker {
        scope,
        causes: &mut causes,
    };
    for (schema, path) in distinct_schemas(definition) {
        checker.root(schema, &path);
    }
    for (index, version) in definition.list(&["spec", "versions"]).iter().enumerate() {
        checker.selectable_fields(version, &Path::new("spec.versions").index(index));
    }
    causes
}

/// The formats in a definition's schemas that have no effect.
pub(crate) fn unknown_formats(definition: &Object) -> Vec<String> {
    let mut found = Vec::new();
    for (schema, _) in distinct_schemas(definition) {
        schema::visit(&mut schema.clone(), &mut |node| {
            let part = |keyword: &str| {
                node.get(keyword)
                    .and_then(Value::as_str)
                    .unwrap_or_default()
            };
            match (part("type"), part("format")) {
                (_, "") | ("integer", "int32" | "int64") | ("number", "float" | "double") => {}
                ("" | "string", format) if has_format(format, "").is_some() => {}
                (_, format) => found.push(format.to_owned()),
            }
        });
    }
    found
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
