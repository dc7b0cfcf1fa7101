//! Helpers to read and default the fields of untyped JSON values.
//!
//! A missing or mistyped field reads as empty, so callers need not handle input that schema validation has
//! already rejected.

use serde_json::{Map, Value};

/// Parses one YAML document with Kubernetes' YAML 1.1 scalars. Errors never quote values, because the text
/// may be a Secret.
pub fn from_yaml(text: &str) -> Result<Value, String> {
    parse_yaml(text, Some(serde_saphyr::Budget::default()))
}

/// Like [`from_yaml`], but the size of the text bounds that of the result.
pub fn from_yaml_without_anchors(text: &str) -> Result<Value, String> {
    parse_yaml(
        text,
        serde_saphyr::budget! { max_anchors: 0, max_aliases: 0 },
    )
}

fn parse_yaml(text: &str, budget: Option<serde_saphyr::Budget>) -> Result<Value, String> {
    let options = serde_saphyr::options! { legacy_octal_numbers: true, budget: budget };
    serde_saphyr::from_str_with_options(text, options).map_err(|error| {
        if let serde_saphyr::Error::DuplicateMappingKey {
            key: Some(key),
            location,
        } = error.without_snippet()
        {
            return format!(
                "not valid YAML: line {}: key {key:?} already set in map",
                location.line()
            );
        }
        let position = error.location().map_or_else(String::new, |location| {
            format!(" at line {} column {}", location.line(), location.column())
        });
        format!("not valid YAML{position}")
    })
}

/// Writes one YAML document.
pub fn to_yaml(value: &Value) -> orc_base::Result<String> {
    serde_saphyr::to_string(value)
        .map_err(|error| orc_base::Error::internal(format!("serialize as YAML: {error}")))
}

/// A string field, or `""` if it is missing.
pub fn text<'v>(value: &'v Value, name: &str) -> &'v str {
    value[name].as_str().unwrap_or_default()
}

/// An array field, or an empty slice if it is missing.
pub fn items<'v>(value: &'v Value, name: &str) -> &'v [Value] {
    match &value[name] {
        Value::Array(items) => items,
        _ => &[],
    }
}

/// Like [`items`], but mutable.
pub fn items_mut<'v>(value: &'v mut Value, name: &str) -> &'v mut [Value] {
    match value.get_mut(name) {
        Some(Value::Array(items)) => items,
        _ => &mut [],
    }
}

/// The entries of an object field; empty if it is not an object.
pub fn fields<'v>(value: &'v Value, name: &str) -> impl Iterator<Item = (&'v String, &'v Value)> {
    let map: Option<&Map<String, Value>> = value.get(name).and_then(Value::as_object);
    map.into_iter().flatten()
}

/// Whether a field is present and not `null`.
pub fn has(value: &Value, name: &str) -> bool {
    value.get(name).is_some_and(|field| !field.is_null())
}

/// Whether a field is present and not `null` or an empty string, array or object.
pub fn is_non_empty(value: &Value, name: &str) -> bool {
    match &value[name] {
        Value::Null => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(map) => !map.is_empty(),
        Value::Bool(_) | Value::Number(_) => true,
    }
}

/// Sets a field that is absent, `null` or an empty string. Does nothing if `value` is not an object.
pub fn set_default(value: &mut Value, name: &str, default: impl Into<Value>) {
    if let Value::Object(map) = value
        && map.get(name).is_none_or(|old| old.is_null() || old == "")
    {
        map.insert(name.to_owned(), default.into());
    }
}

/// The strings in an array field.
pub fn strings<'v>(value: &'v Value, name: &str) -> impl Iterator<Item = &'v str> + use<'v> {
    items(value, name).iter().filter_map(Value::as_str)
}
