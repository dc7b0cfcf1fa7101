//! Decoding of definitions, with errors that name the field.

use std::fmt;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A field that is invalid or unsupported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invalid {
    /// A path such as `container.volumes[0].mode`.
    pub field: String,
    pub message: String,
}

impl Invalid {
    pub fn new(field: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            field: field.into(),
            message: message.into(),
        }
    }

    pub fn within(self, parent: &str) -> Self {
        Self::new(format!("{parent}.{}", self.field), self.message)
    }
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.message)
    }
}

pub fn ensure(condition: bool, field: &str, message: &str) -> Result<(), Invalid> {
    if condition {
        Ok(())
    } else {
        Err(Invalid::new(field, message))
    }
}

/// In both APIs, a null field is the same as a missing one.
pub fn decode<T: DeserializeOwned>(mut value: Value) -> Result<T, Invalid> {
    remove_nulls(&mut value);
    serde_path_to_error::deserialize(value)
        .map_err(|error| Invalid::new(error.path().to_string(), error.inner().to_string()))
}

pub fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

/// The fields of an object that orc does not interpret.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct OtherFields(pub(crate) Map<String, Value>);

impl OtherFields {
    /// Rejects the first field that has a value and is not among the space-separated `ignored`.
    pub fn reject(&self, prefix: &str, ignored: &str) -> Result<(), Invalid> {
        let is_rejected = |(name, value): &(&String, &Value)| {
            !is_empty(value) && !ignored.split(' ').any(|known| known == *name)
        };
        let Some((name, _)) = self.0.iter().find(is_rejected) else {
            return Ok(());
        };
        let message = match name.as_str() {
            "executor" => {
                "custom executors are not supported: run the program in a container image"
            }
            "fetch" | "uris" => "downloads are not supported: add the files to the image",
            "persistent" | "external" | "residency" => {
                "managed volumes are not supported: use a Compose file or a StatefulSet"
            }
            "credential" | "pullConfig" => {
                "not supported: add imagePullSecrets to the namespace's default ServiceAccount"
            }
            _ => "unknown or unsupported field",
        };
        Err(Invalid::new(format!("{prefix}{name}"), message))
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}
