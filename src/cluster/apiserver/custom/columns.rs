//! The printer columns that `kubectl get` shows for a custom resource.

use orc_base::Time;
use orc_kube::Object;
use orc_kube::json::{items, text};
use orc_kube::kinds::format_age;
use serde_json::{Value, json};

use crate::custom::json_path;

pub(crate) struct Columns(Vec<Value>);

impl Columns {
    /// `version` is an entry of `spec.versions`.
    pub(super) fn from_version(version: &Value) -> Self {
        let mut columns = vec![
            json!({ "name": "Name", "type": "string", "format": "name", "jsonPath": ".metadata.name" }),
        ];
        match items(version, "additionalPrinterColumns") {
            [] => columns.push(
                json!({ "name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp" }),
            ),
            additional => columns.extend_from_slice(additional),
        }
        Self(columns)
    }

    pub(crate) fn definitions(&self) -> Vec<Value> {
        let definition = |column: &Value| {
            let description = match text(column, "description") {
                "" => format!(
                    "Custom resource definition column (in JSONPath format): {}",
                    text(column, "jsonPath")
                ),
                own => own.to_owned(),
            };
            json!({
                "name": column["name"], "type": column["type"], "format": text(column, "format"),
                "description": description, "priority": column["priority"].as_i64().unwrap_or_default(),
            })
        };
        self.0.iter().map(definition).collect()
    }

    pub(crate) fn cells(&self, object: &Object, now: Time) -> Vec<Value> {
        let object = object.clone().into_value();
        let cell = |column: &Value| match (
            text(column, "type"),
            json_path::first(&object, text(column, "jsonPath")),
        ) {
            ("date", Some(Value::String(time))) => match time.parse::<Time>() {
                Ok(time) if time.secs() <= now.secs() + 1 => format_age(Some(time), now).into(),
                _ if time.is_empty() => format_age(None, now).into(),
                _ => "<invalid>".into(),
            },
            ("integer", Some(Value::Number(number))) if number.is_f64() => {
                number.as_f64().map(|float| float as i64).into()
            }
            ("string", Some(Value::String(text))) => text.as_str().into(),
            ("string", Some(other)) if !other.is_null() => other.to_string().into(),
            ("integer" | "number", Some(value @ Value::Number(_)))
            | ("boolean", Some(value @ Value::Bool(_))) => value.clone(),
            _ => Value::Null,
        };
        self.0.iter().map(cell).collect()
    }
}
