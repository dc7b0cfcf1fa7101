//! Conversions between JSON and CEL values, and the types that the function libraries share.

use std::collections::HashMap;
use std::sync::Arc;

use cel::objects::{Key, OptionalValue};
use cel::{DeclarationError, ExecutionError, Value as CelValue};
use orc_base::units::parse_duration;
use serde_json::Value;

pub(super) type DeclareResult = Result<(), DeclarationError>;
pub(super) type Text = Arc<String>;

pub(super) fn function_error(function: &str, message: &str) -> ExecutionError {
    ExecutionError::function_error(function, message)
}

/// The OpenAPI schema, which may be `null`, distinguishes doubles from integers, and durations and timestamps
/// from strings.
pub(crate) fn from_json(value: &Value, schema: &Value) -> CelValue {
    match value {
        Value::Null => CelValue::Null,
        Value::Bool(flag) => (*flag).into(),
        Value::Number(number) => match number.as_i64() {
            Some(integer) if schema["type"] != "number" => integer.into(),
            _ => number.as_f64().unwrap_or_default().into(),
        },
        Value::String(text) => {
            let typed = match schema["format"].as_str() {
                Some("date-time") => chrono::DateTime::parse_from_rfc3339(text)
                    .ok()
                    .map(CelValue::Timestamp),
                Some("date") => chrono::DateTime::parse_from_rfc3339(&format!("{text}T00:00:00Z"))
                    .ok()
                    .map(CelValue::Timestamp),
                Some("byte") => base64::Engine::decode(&base64::prelude::BASE64_STANDARD, text)
                    .ok()
                    .map(|bytes| CelValue::Bytes(bytes.into())),
                Some("duration") => parse_duration(text)
                    .ok()
                    .and_then(|span| chrono::Duration::from_std(span).ok())
                    .map(CelValue::Duration),
                _ => None,
            };
            typed.unwrap_or_else(|| text.as_str().into())
        }
        Value::Array(items) => items
            .iter()
            .map(|item| from_json(item, &schema["items"]))
            .collect::<Vec<_>>()
            .into(),
        Value::Object(map) => {
            let field_schema = |name: &str| {
                schema["properties"]
                    .get(name)
                    .unwrap_or(&schema["additionalProperties"])
            };
            let fields = map
                .iter()
                .map(|(name, value)| (name.clone(), from_json(value, field_schema(name))));
            fields.collect::<HashMap<_, _>>().into()
        }
    }
}

pub(crate) fn optional(value: Option<CelValue>) -> CelValue {
    CelValue::Opaque(Arc::new(
        value.map_or_else(OptionalValue::none, OptionalValue::of),
    ))
}

pub(crate) fn to_json(value: &CelValue) -> Result<Value, String> {
    Ok(match value {
        CelValue::Null => Value::Null,
        CelValue::Bool(flag) => (*flag).into(),
        CelValue::Int(number) => (*number).into(),
        CelValue::UInt(number) => (*number).into(),
        CelValue::Float(number) => (*number).into(),
        CelValue::String(text) => text.as_str().into(),
        CelValue::List(items) => items.iter().map(to_json).collect::<Result<_, _>>()?,
        CelValue::Map(map) => {
            let field = |(key, value): (&Key, &CelValue)| Ok((key.to_string(), to_json(value)?));
            Value::Object(map.map.iter().map(field).collect::<Result<_, String>>()?)
        }
        other => return Err(format!("{other:?} has no JSON form")),
    })
}
