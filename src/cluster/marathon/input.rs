//! Decoding of definitions, with errors that name the field.

use std::fmt;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// A field that is invalid or unsupported, as an error or a warning.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Invalid {
    /// A path such as `container.volumes[0].mode`. Empty for the whole input.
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

    pub fn without_effect(field: impl Into<String>) -> Self {
        Self::new(field, "not supported, and has no effect")
    }

    /// The APIs report only one error.
    pub fn first(errors: Vec<Self>) -> Self {
        errors.into_iter().next().unwrap_or_default()
    }

    pub fn within(self, parent: &str) -> Self {
        Self::new(join(parent, &self.field), self.message)
    }
}

/// Joins the paths of two fields.
pub(crate) fn join(parent: &str, field: &str) -> String {
    if parent.is_empty() || field.is_empty() || field.starts_with('[') {
        format!("{parent}{field}")
    } else {
        format!("{parent}.{field}")
    }
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.field.is_empty() {
            return f.write_str(&self.message);
        }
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
    /// An error for each field that has a value and is not among the space-separated `accepted`.
    pub(crate) fn errors(&self, prefix: &str, accepted: &str) -> Vec<Invalid> {
        self.0
            .iter()
            .filter(|(name, value)| !is_empty(value) && !is_in(accepted, name))
            .map(|(name, _)| Invalid::new(format!("{prefix}{name}"), refusal(name)))
            .collect()
    }

    /// Fails with the first such error.
    pub fn reject(&self, prefix: &str, accepted: &str) -> Result<(), Invalid> {
        self.errors(prefix, accepted)
            .into_iter()
            .next()
            .map_or(Ok(()), Err)
    }

    /// A warning for each field that asks for something and is not among the space-separated `harmless`.
    pub fn warnings(&self, prefix: &str, harmless: &str) -> Vec<Invalid> {
        self.0
            .iter()
            .filter(|(name, value)| !is_default(name, value) && !is_in(harmless, name))
            .map(|(name, _)| Invalid::without_effect(format!("{prefix}{name}")))
            .collect()
    }
}

fn is_in(names: &str, name: &str) -> bool {
    names.split_whitespace().any(|known| known == name)
}

/// Exports and client libraries spell the defaults out. Some differ between releases of Marathon.
fn is_default(name: &str, value: &Value) -> bool {
    match name {
        "acceptedResourceRoles" => is_empty(value) || *value == json!(["*"]),
        "backoffFactor" => value.as_f64() == Some(1.15),
        "backoffSeconds" => value.as_u64() == Some(1),
        "ipProtocol" | "protocol" => value == "IPv4",
        "killSelection" => value == "YOUNGEST_FIRST",
        "maxLaunchDelaySeconds" => matches!(value.as_u64(), Some(300 | 3600)),
        "role" => value == "*",
        "unreachableStrategy" => value
            .as_object()
            .is_some_and(|all| all.values().all(is_empty)),
        // Even an empty object turns these on.
        "ipAddress" | "revocable" | "shared" | "tty_info" => false,
        _ => is_empty(value),
    }
}

fn refusal(name: &str) -> &'static str {
    match name {
        "executor" => "custom executors are not supported: run the program in a container image",
        "fetch" | "uris" => "downloads are not supported: add the files to the image",
        "persistent" | "external" | "residency" => {
            "managed volumes are not supported: use a Compose file or a StatefulSet"
        }
        "credential" | "pullConfig" => {
            "not supported: add imagePullSecrets to the namespace's default ServiceAccount"
        }
        _ => "unknown or unsupported field",
    }
}

/// Whether a field asks for nothing.
pub fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}
