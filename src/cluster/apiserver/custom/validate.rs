//! Validates a value against an OpenAPI schema by translating the schema to JSON Schema draft 4.

use std::collections::HashSet;

use jsonschema::error::ValidationErrorKind;
use jsonschema::{Draft, ValidationError};
use orc_kube::field::{Causes, Path};
use serde_json::{Value, json};

use crate::custom::schema::{self, INT_OR_STRING, LIST_TYPE};
use crate::formats::has_format;

const KEYWORDS: &str = "additionalProperties allOf anyOf enum exclusiveMaximum exclusiveMinimum items maxItems maxLength maxProperties maximum minItems minLength minProperties minimum multipleOf not oneOf pattern properties required type";
/// Replaces `format`, whose names and meanings differ in JSON Schema.
const KUBE_FORMAT: &str = "kubeFormat";

/// Replaces `pattern`, which the meta-schema limits to ECMAScript's syntax.
const GO_PATTERN: &str = "goPattern";

const WRONG_FORMAT: &str = "must be of type";

struct Pattern {
    source: String,
    regex: regex::Regex,
}

impl<'i> jsonschema::Keyword<'i> for Pattern {
    fn validate(&self, instance: &'i Value) -> Result<(), ValidationError<'i>> {
        if self.is_valid(instance) {
            return Ok(());
        }
        Err(ValidationError::custom(format!(
            "should match '{}'",
            self.source
        )))
    }

    fn is_valid(&self, instance: &'i Value) -> bool {
        instance
            .as_str()
            .is_none_or(|text| self.regex.is_match(text))
    }
}

struct Format(String);

impl<'i> jsonschema::Keyword<'i> for Format {
    fn validate(&self, instance: &'i Value) -> Result<(), ValidationError<'i>> {
        if self.is_valid(instance) {
            return Ok(());
        }
        Err(ValidationError::custom(format!(
            "{WRONG_FORMAT} {}: {instance}",
            self.0
        )))
    }

    fn is_valid(&self, instance: &'i Value) -> bool {
        instance.as_str().and_then(|text| has_format(&self.0, text)) != Some(false)
    }
}

/// A compiled schema, or the compilation error.
pub(super) struct Validator(pub(super) Result<jsonschema::Validator, String>);

impl Validator {
    pub(super) fn new(schema: &Value) -> Self {
        let mut schema = schema.clone();
        schema::visit(&mut schema, &mut |node| {
            let mut types: Vec<Value> = node
                .remove("type")
                .filter(|name| name != "")
                .into_iter()
                .collect();
            if node.get(INT_OR_STRING) == Some(&Value::Bool(true)) {
                types = vec!["integer".into(), "string".into()];
            }
            if !types.is_empty() {
                types.extend(
                    node.get("nullable")
                        .filter(|nullable| **nullable == true)
                        .map(|_| "null".into()),
                );
                node.insert("type".to_owned(), types.into());
            }
            // Draft 4 forbids an empty list and a repeated name.
            for keyword in ["required", "enum", "allOf", "anyOf", "oneOf"] {
                if let Some(Value::Array(items)) = node.get_mut(keyword) {
                    let mut seen = HashSet::new();
                    items.retain(|item| seen.insert(item.to_string()));
                }
            }
            node.retain(|keyword, value| match keyword.as_str() {
                "format" => value.is_string(),
                keyword => {
                    KEYWORDS.split(' ').any(|known| known == keyword)
                        && *value != false
                        && *value != json!([])
                        && !value.is_null()
                }
            });
            for (keyword, replacement) in [("pattern", GO_PATTERN), ("format", KUBE_FORMAT)] {
                if let Some(value) = node.remove(keyword) {
                    node.insert(replacement.to_owned(), value);
                }
            }
        });
        Self(
            jsonschema::options()
                .with_draft(Draft::Draft4)
                .with_keyword(KUBE_FORMAT, |_, name, _| {
                    Ok(Box::new(Format(
                        name.as_str().unwrap_or_default().to_owned(),
                    )))
                })
                .with_keyword(GO_PATTERN, |_, source, _| {
                    let source = source.as_str().unwrap_or_default().to_owned();
                    let regex = crate::go_regex::compile_stored(&source)
                        .map_err(ValidationError::custom)?;
                    Ok(Box::new(Pattern { source, regex }))
                })
                .build(&schema)
                .map_err(|error| error.to_string()),
        )
    }

    /// Reports errors in values that differ from `old`.
    pub(super) fn check(
        &self,
        schema: &Value,
        value: &Value,
        old: Option<&Value>,
        causes: &mut Causes,
    ) {
        let validator = match &self.0 {
            Ok(validator) => validator,
            Err(message) => {
                causes.forbidden(
                    &Path::new("<root>"),
                    &format!("the schema is invalid: {message}"),
                );
                return;
            }
        };
        for error in validator.iter_errors(value) {
            let pointer = error.instance_path().as_str();
            if !is_unchanged(schema, value, old, pointer) {
                report(&error, &path_of(value, pointer), causes);
            }
        }
        let duplicates = |value: &Value, causes: &mut Causes| {
            schema::walk(schema, value, &Path::new(""), &mut |schema, value, path| {
                check_duplicates(schema, value, path, causes);
            });
        };
        let mut known = Causes::default();
        old.into_iter().for_each(|old| duplicates(old, &mut known));
        if known.is_empty() {
            duplicates(value, causes);
        }
    }
}

/// Whether an update leaves the value at `pointer` as it is. The items of a list of type `map` are matched
/// by their keys, and any other list counts as one value.
fn is_unchanged<'v>(
    mut schema: &'v Value,
    mut value: &'v Value,
    mut old: Option<&'v Value>,
    pointer: &str,
) -> bool {
    for step in pointer.split('/').skip(1) {
        let name = step.replace("~1", "/").replace("~0", "~");
        (schema, value, old) = match name.parse::<usize>() {
            Ok(index) if value.is_array() => {
                if schema[LIST_TYPE] != "map" {
                    break;
                }
                let old = schema::old_item(schema, &value[index], old);
                (&schema["items"], &value[index], old)
            }
            _ => (
                schema::field_schema(schema, &name).unwrap_or_default(),
                &value[&name],
                old.and_then(|old| old.get(&name)),
            ),
        };
    }
    old == Some(value)
}

fn path_of(mut value: &Value, pointer: &str) -> Path {
    let mut path = Path::new("");
    for step in pointer.split('/').skip(1) {
        let name = step.replace("~1", "/").replace("~0", "~");
        (value, path) = match name.parse::<usize>() {
            Ok(index) if value.is_array() => (&value[index], path.index(index)),
            _ => (&value[&name], path.child(&name)),
        };
    }
    path
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// Records an error, worded as in kube-apiserver.
fn report(error: &ValidationError<'_>, path: &Path, causes: &mut Causes) {
    let value = error.instance().as_ref();
    let count = || {
        value
            .as_array()
            .map(Vec::len)
            .or(value.as_object().map(serde_json::Map::len))
            .unwrap_or_default()
    };
    let message = match error.kind() {
        ValidationErrorKind::Required { property } => {
            return causes.required(&path.child(property.as_str().unwrap_or_default()), "");
        }
        ValidationErrorKind::Enum { options } => {
            let display = |value: &Value| {
                value
                    .as_str()
                    .map_or_else(|| value.to_string(), str::to_owned)
            };
            let options: Vec<String> = options
                .as_array()
                .into_iter()
                .flatten()
                .map(display)
                .collect();
            return causes.unsupported(
                path,
                &display(value),
                &options.iter().map(String::as_str).collect::<Vec<_>>(),
            );
        }
        ValidationErrorKind::MaxLength { limit } => return causes.too_long(path, *limit as usize),
        ValidationErrorKind::MaxItems { limit } | ValidationErrorKind::MaxProperties { limit } => {
            return causes.too_many(path, count(), *limit as usize);
        }
        ValidationErrorKind::Type { kind } => {
            let expected = match kind {
                jsonschema::error::TypeKind::Single(json_type) => json_type.to_string(),
                jsonschema::error::TypeKind::Multiple(json_types) => json_types
                    .iter()
                    .map(|json_type| json_type.to_string())
                    .collect::<Vec<_>>()
                    .join(","),
            };
            let found = type_of(value);
            return causes.wrong_type(
                path,
                found,
                &format!("{path} in body must be of type {expected}: {found:?}"),
            );
        }
        ValidationErrorKind::Custom { message, .. } if message.starts_with(WRONG_FORMAT) => {
            return causes.wrong_type(path, value.clone(), &format!("{path} in body {message}"));
        }
        ValidationErrorKind::Custom { message, .. } => message.clone(),
        ValidationErrorKind::Minimum { limit } => {
            format!("should be greater than or equal to {limit}")
        }
        ValidationErrorKind::Maximum { limit } => {
            format!("should be less than or equal to {limit}")
        }
        ValidationErrorKind::ExclusiveMinimum { limit } => {
            format!("should be greater than {limit}")
        }
        ValidationErrorKind::ExclusiveMaximum { limit } => format!("should be less than {limit}"),
        ValidationErrorKind::MultipleOf { multiple_of } => {
            format!("should be a multiple of {multiple_of}")
        }
        ValidationErrorKind::MinLength { limit } => {
            format!("should be at least {limit} chars long")
        }
        ValidationErrorKind::MinItems { limit } => format!("should have at least {limit} items"),
        ValidationErrorKind::MinProperties { limit } => {
            format!("should have at least {limit} properties")
        }
        ValidationErrorKind::AnyOf { .. } => "must validate at least one schema (anyOf)".to_owned(),
        ValidationErrorKind::OneOfNotValid { .. }
        | ValidationErrorKind::OneOfMultipleValid { .. } => {
            "must validate one and only one schema (oneOf)".to_owned()
        }
        ValidationErrorKind::Not { .. } => "must not validate the schema (not)".to_owned(),
        other => format!("must validate against `{}`", other.keyword()),
    };
    causes.invalid(path, value.clone(), &format!("{path} in body {message}"));
}

/// Checks that the keys in a list of type `set` or `map` are unique.
fn check_duplicates(schema: &Value, list: &Value, path: &Path, causes: &mut Causes) {
    let mut seen = HashSet::new();
    for (index, item) in list.as_array().into_iter().flatten().enumerate() {
        if let Some(key) =
            schema::item_key(schema, item).filter(|key| !seen.insert(key.to_string()))
        {
            causes.duplicate(&path.index(index), key);
        }
    }
}
