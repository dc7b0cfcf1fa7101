//! The `provider` and `models` attributes, for dependencies that a local program supplies instead of a
//! container, and the outputs of those programs.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, de};

/// The `provider` of a service: an external program that manages it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct Provider {
    /// The program name, such as `awesomecloud`.
    #[serde(rename = "type")]
    pub program: String,
    /// Options passed to the program. An option may have several values.
    #[serde(deserialize_with = "options")]
    pub options: BTreeMap<String, Vec<String>>,
}

/// An entry of the top-level `models` section.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct Model {
    /// The model's name on the host. Defaults to its key.
    pub name: Option<String>,
    /// The model reference, such as `ai/smollm2`.
    pub model: String,
    /// The context window in tokens.
    pub context_size: Option<u64>,
    /// Flags for the inference engine.
    pub runtime_flags: Vec<String>,
}

/// The environment variables through which a service finds a model.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct ServiceModel {
    /// The variable for the endpoint URL. Defaults to `<MODEL>_URL`.
    pub endpoint_var: Option<String>,
    /// The variable for the model name. Defaults to `<MODEL>_MODEL`.
    pub model_var: Option<String>,
}

/// Variables that a provider exports to the services that depend on it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ProviderVariables {
    /// Prefixed with the provider service's name, as in `DATABASE_URL`.
    pub prefixed: BTreeMap<String, String>,
    /// Exported under their own names.
    pub raw: BTreeMap<String, String>,
}

/// The outputs of all providers and models of a project.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ProviderOutputs {
    /// By provider service name.
    pub services: BTreeMap<String, ProviderVariables>,
    /// The endpoint URL of each model, by key.
    pub endpoints: BTreeMap<String, String>,
}

impl ProviderOutputs {
    pub fn is_empty(&self) -> bool {
        self.services.is_empty() && self.endpoints.is_empty()
    }

    /// Merges in `other`, whose entries take precedence.
    pub fn extend(&mut self, other: Self) {
        self.services.extend(other.services);
        self.endpoints.extend(other.endpoints);
    }
}

/// Deserializes each option, a scalar or a list of scalars, as a list of strings.
fn options<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, Vec<String>>, D::Error> {
    use serde_json::Value;
    let scalar = |name: &str, value: Value| match value {
        Value::String(text) => Ok(text),
        Value::Number(number) => Ok(number.to_string()),
        Value::Bool(value) => Ok(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => Err(de::Error::custom(format!(
            "provider.options.{name}: must be a string, number, boolean or a list of these"
        ))),
    };
    Option::<BTreeMap<String, Value>>::deserialize(deserializer)?
        .unwrap_or_default()
        .into_iter()
        .map(|(name, value)| {
            let values = match value {
                Value::Array(items) => items
                    .into_iter()
                    .map(|item| scalar(&name, item))
                    .collect::<Result<_, _>>()?,
                single => vec![scalar(&name, single)?],
            };
            Ok((name, values))
        })
        .collect()
}
