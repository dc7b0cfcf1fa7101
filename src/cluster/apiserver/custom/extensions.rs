//! Checks that a schema uses Kubernetes' extensions, its rules and `allOf`, `anyOf`, `oneOf` and `not` in a way
//! that pruning and merging can follow.

use std::collections::HashSet;

use orc_kube::field::{Causes, Path};
use orc_kube::json::{fields, has, is_non_empty, items, strings, text};
use serde_json::{Value, json};

use crate::cel::Scope;
use crate::custom::rules;
use crate::custom::schema::{
    self, EMBEDDED, INT_OR_STRING, LIST_KEYS, LIST_TYPE, PRESERVE_UNKNOWN,
};

const MAP_TYPE: &str = "x-kubernetes-map-type";
const MAX_SELECTABLE_FIELDS: usize = 8;
/// What `allOf`, `anyOf`, `oneOf` and `not` may not contain.
const STRUCTURAL: [&str; 13] = [
    "additionalProperties",
    "default",
    "description",
    "nullable",
    "title",
    "type",
    EMBEDDED,
    INT_OR_STRING,
    LIST_KEYS,
    LIST_TYPE,
    MAP_TYPE,
    PRESERVE_UNKNOWN,
    rules::KEYWORD,
];

pub(super) struct Checker<'c> {
    pub(super) scope: &'c Scope,
    pub(super) causes: &'c mut Causes,
}

impl Checker<'_> {
    pub(super) fn root(&mut self, schema: &Value, path: &Path) {
        if has(schema, "additionalProperties") {
            self.causes.forbidden(
                &path.child("additionalProperties"),
                "must not be used at the root",
            );
        }
        if schema["nullable"] == true {
            self.causes.forbidden(
                &path.child("nullable"),
                "nullable cannot be true at the root",
            );
        }
        let mut metadata = fields(&schema["properties"]["metadata"], "properties");
        if metadata.any(|(name, _)| name != "name" && name != "generateName") {
            let message = "must not specify anything other than name and generateName, but metadata is implicitly specified";
            self.causes
                .forbidden(&path.child("properties").key("metadata"), message);
        }
        self.type_fields(schema, path);
        self.node(schema, path, None);
    }

    /// `version` is an entry of `spec.versions`, at `path`.
    pub(super) fn selectable_fields(&mut self, version: &Value, path: &Path) {
        let (path, mut seen) = (path.child("selectableFields"), HashSet::new());
        for (index, field) in items(version, "selectableFields").iter().enumerate() {
            let (source, path) = (text(field, "jsonPath"), path.index(index).child("jsonPath"));
            let found = schema::resolve(&version["schema"]["openAPIV3Schema"], source, &path);
            match found.map(|(_, schema)| text(schema, "type")) {
                _ if source.starts_with(".metadata.") => {
                    self.causes
                        .invalid(&path, source, "must not point to fields in metadata");
                }
                _ if !seen.insert(source) => self.causes.duplicate(&path, source),
                Some("boolean" | "integer" | "string") if !source.contains('[') => {}
                Some(_) => {
                    let message = "must point to a field of type string, boolean or integer";
                    self.causes.invalid(&path, source, message);
                }
                None => self.causes.invalid(&path, source, "is an invalid path"),
            }
        }
        if seen.len() > MAX_SELECTABLE_FIELDS {
            self.causes
                .too_many(&path, seen.len(), MAX_SELECTABLE_FIELDS);
        }
    }

    /// `unkeyed` is the enclosing list whose items have no identity, if there is one.
    fn node(&mut self, schema: &Value, path: &Path, unkeyed: Option<&Path>) {
        if schema[PRESERVE_UNKNOWN] == false {
            self.causes.invalid(
                &path.child(PRESERVE_UNKNOWN),
                false,
                "must be true or undefined",
            );
        }
        if schema[INT_OR_STRING] == true && schema[PRESERVE_UNKNOWN] == true {
            let message = format!("must be false if {INT_OR_STRING} is true");
            self.causes
                .invalid(&path.child(PRESERVE_UNKNOWN), true, &message);
        }
        if schema[EMBEDDED] == true {
            self.require_type(schema, "object", EMBEDDED, path);
            self.type_fields(schema, path);
            if schema[PRESERVE_UNKNOWN] != true && !is_non_empty(schema, "properties") {
                let message =
                    format!("must not be empty if {EMBEDDED} is true without {PRESERVE_UNKNOWN}");
                self.causes.required(&path.child("properties"), &message);
            }
        }
        if schema::has_unknown_fields(schema, &schema["default"])
            && !path.to_string().contains("[metadata]")
        {
            self.causes.invalid(
                &path.child("default"),
                schema["default"].clone(),
                "must not have unknown fields",
            );
        }
        self.merge_types(schema, path);
        self.junctors(schema, path);
        for (index, rule) in items(schema, rules::KEYWORD).iter().enumerate() {
            self.rule(
                rule,
                schema,
                &path.child(rules::KEYWORD).index(index),
                unkeyed,
            );
        }
        for (name, field) in fields(schema, "properties") {
            self.node(field, &path.child("properties").key(name), unkeyed);
        }
        if schema["additionalProperties"].is_object() {
            self.node(
                &schema["additionalProperties"],
                &path.child("additionalProperties"),
                unkeyed,
            );
        }
        if schema["items"].is_object() {
            let unkeyed = unkeyed.or((schema[LIST_TYPE] != "map").then_some(path));
            self.node(&schema["items"], &path.child("items"), unkeyed);
        }
    }

    fn require_type(&mut self, schema: &Value, expected: &str, keyword: &str, path: &Path) {
        if schema["type"] != expected {
            let message = format!("must be {expected} if {keyword} is specified");
            self.causes
                .invalid(&path.child("type"), text(schema, "type"), &message);
        }
    }

    /// The fields that every Kubernetes object has.
    fn type_fields(&mut self, schema: &Value, path: &Path) {
        for (name, expected) in [
            ("apiVersion", "string"),
            ("kind", "string"),
            ("metadata", "object"),
        ] {
            if let Some(field) = schema["properties"]
                .get(name)
                .filter(|field| field["type"] != expected)
            {
                let path = path.child("properties").key(name).child("type");
                self.causes
                    .invalid(&path, text(field, "type"), &format!("must be {expected}"));
            }
        }
    }

    fn merge_types(&mut self, schema: &Value, path: &Path) {
        for (keyword, expected, values) in [
            (MAP_TYPE, "object", &["atomic", "granular"][..]),
            (LIST_TYPE, "array", &["atomic", "set", "map"]),
        ] {
            if let Some(value) = schema[keyword].as_str() {
                self.require_type(schema, expected, keyword, path);
                if !values.contains(&value) {
                    self.causes.unsupported(&path.child(keyword), value, values);
                }
            }
        }
        let (item, item_path) = (&schema["items"], path.child("items"));
        match text(schema, LIST_TYPE) {
            "map" => self.list_keys(schema, path),
            list_type if is_non_empty(schema, LIST_KEYS) => {
                let message = format!("must be map if {LIST_KEYS} is non-empty");
                self.causes
                    .invalid(&path.child(LIST_TYPE), list_type, &message);
            }
            "set" if item["type"] == "object" && item[MAP_TYPE] != "atomic" => {
                let message = format!("must be atomic as item of a list with {LIST_TYPE}=set");
                self.causes
                    .invalid(&item_path.child(MAP_TYPE), item[MAP_TYPE].clone(), &message);
            }
            _ => {}
        }
        if let list_type @ ("map" | "set") = text(schema, LIST_TYPE)
            && item["nullable"] == true
        {
            let message = format!("cannot be nullable when {LIST_TYPE} is {list_type}");
            self.causes
                .forbidden(&item_path.child("nullable"), &message);
        }
    }

    fn list_keys(&mut self, list: &Value, path: &Path) {
        let item = &list["items"];
        for key in strings(list, LIST_KEYS) {
            let key_path = path.child("items.properties").key(key);
            let Some(field) = item["properties"].get(key) else {
                let message = "entries must all be names of item properties";
                self.causes
                    .invalid(&path.child(LIST_KEYS), list[LIST_KEYS].clone(), message);
                continue;
            };
            if matches!(text(field, "type"), "array" | "object") {
                let message = format!("must be a scalar type if parent array's {LIST_TYPE} is map");
                self.causes
                    .invalid(&key_path.child("type"), field["type"].clone(), &message);
            }
            if !has(field, "default") && !strings(item, "required").any(|name| name == key) {
                let message = format!(
                    "this property is in {LIST_KEYS}, so it must have a default or be a required property"
                );
                self.causes.required(&key_path.child("default"), &message);
            }
        }
    }

    fn junctors(&mut self, schema: &Value, path: &Path) {
        for keyword in ["allOf", "anyOf", "oneOf"] {
            // This is how OpenAPI spells `x-kubernetes-int-or-string`.
            if keyword == "anyOf"
                && schema[keyword] == json!([{ "type": "integer" }, { "type": "string" }])
            {
                continue;
            }
            for (index, nested) in items(schema, keyword).iter().enumerate() {
                self.nested(nested, &path.child(keyword).index(index));
            }
        }
        if has(schema, "not") {
            self.nested(&schema["not"], &path.child("not"));
        }
    }

    fn nested(&mut self, schema: &Value, path: &Path) {
        for keyword in STRUCTURAL {
            if is_non_empty(schema, keyword) && schema[keyword] != false {
                self.causes
                    .forbidden(&path.child(keyword), "must be empty to be structural");
            }
        }
        self.junctors(schema, path);
        for (name, field) in fields(schema, "properties") {
            self.nested(field, &path.child("properties").key(name));
        }
        if has(schema, "items") {
            self.nested(&schema["items"], &path.child("items"));
        }
    }

    fn rule(&mut self, rule: &Value, schema: &Value, path: &Path, unkeyed: Option<&Path>) {
        let (source, message) = (text(rule, "rule"), text(rule, "message"));
        if message.trim().contains(['\n', '\r']) {
            self.causes.invalid(
                &path.child("message"),
                message,
                "must not contain line breaks",
            );
        }
        let reasons = [
            "FieldValueDuplicate",
            "FieldValueForbidden",
            "FieldValueInvalid",
            "FieldValueRequired",
        ];
        if let Some(reason) = rule["reason"]
            .as_str()
            .filter(|reason| !reasons.contains(reason))
        {
            self.causes
                .unsupported(&path.child("reason"), reason, &reasons);
        }
        if schema::resolve(schema, text(rule, "fieldPath"), path).is_none() {
            self.causes.invalid(
                &path.child("fieldPath"),
                text(rule, "fieldPath"),
                "must be a valid path",
            );
        }
        match (self.scope.uses(source, "oldSelf"), unkeyed) {
            (Ok(true), Some(list)) => {
                let message = format!(
                    "oldSelf cannot be used on the uncorrelatable portion of the schema within {list}"
                );
                self.causes.invalid(&path.child("rule"), source, &message);
            }
            (Ok(false), _) if has(rule, "optionalOldSelf") => {
                let message = "may not be set if oldSelf is not used in rule";
                self.causes.invalid(
                    &path.child("optionalOldSelf"),
                    rule["optionalOldSelf"].clone(),
                    message,
                );
            }
            _ => {}
        }
    }
}
