//! Encodes parts of a project exactly as Go encodes Compose's structs, using the tables in `structs.rs`.

use serde::{Serialize, Serializer};
use serde_json::Value as Json;

use crate::output::render::json;
use crate::output::structs::{Field, OmitRule, Shape};
use crate::spec::{is_extension, scalar_or_empty};
use crate::yaml::node::{Node, Value};

/// The encoding to reproduce.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// The YAML of Compose 5.
    Yaml,
    /// The JSON of Compose 5.
    V5,
    /// The JSON of Compose 2.40.
    V2,
    /// The JSON that orc 0.1.0 hashed.
    Legacy,
}

/// A value whose mappings keep their order.
#[derive(Debug)]
pub(crate) enum Encoded {
    Json(Json),
    List(Vec<Encoded>),
    Map(Vec<(String, Encoded)>),
}

impl Serialize for Encoded {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            // Compose uses 32-bit floats, and Go prints whole numbers without a decimal point.
            Self::Json(Json::Number(number)) if number.is_f64() => {
                let number = number.as_f64().unwrap_or_default() as f32;
                if number.fract() == 0.0 {
                    serializer.serialize_i64(number as i64)
                } else {
                    serializer.serialize_f32(number)
                }
            }
            Self::Json(value) => value.serialize(serializer),
            Self::List(items) => serializer.collect_seq(items),
            Self::Map(members) => serializer.collect_map(members.iter().map(|(k, v)| (k, v))),
        }
    }
}

/// Adds the escapes that Go's JSON encoder writes and `serde_json` does not.
pub(crate) fn escape_html(json: &str) -> String {
    let mut escaped = json.to_owned();
    for character in ['<', '>', '&', '\u{2028}', '\u{2029}'] {
        if json.contains(character) {
            escaped = escaped.replace(character, &format!("\\u{:04x}", u32::from(character)));
        }
    }
    escaped
}

/// Returns a service's values as Compose represents them in memory.
pub(crate) fn service_json(node: &Node, label_files: &[String]) -> Json {
    let mut node = node.clone();
    let ports = node.map_mut().and_then(|map| map.get_mut("ports"));
    if let Some(Value::List(ports)) = ports.map(|ports| &mut ports.value) {
        // Compose sorts the ports of a range as strings.
        for range in ports.chunk_by_mut(|a, b| a.span == b.span) {
            range.sort_by_cached_key(|port| scalar_or_empty(port, "target"));
        }
    }
    let mut service = json(&node);
    if let Some(members) = service.as_object_mut() {
        members.insert("label_file".into(), label_files.into());
    }
    if let Some(scale) = service.get("scale").cloned()
        && let Some(Json::Object(deploy)) = service.get_mut("deploy")
    {
        deploy.insert("replicas".into(), scale);
    }
    service
}

impl Dialect {
    /// The members of a struct, in order. Only YAML has the extensions.
    pub(crate) fn members(self, value: &Json, fields: &[Field]) -> Vec<(String, Encoded)> {
        let mut members = Vec::new();
        for (key, rule, shape) in fields {
            let found = &value[*key];
            if self.omits(*rule, found) {
                continue;
            }
            let encoded = match rule {
                OmitRule::Bytes => text(found),
                _ => self.encode(found, shape),
            };
            let mut key = (*key).to_owned();
            match (rule, &encoded) {
                (OmitRule::Inline, Encoded::Map(inner))
                    if self == Self::Yaml && inner.is_empty() =>
                {
                    continue;
                }
                (OmitRule::Untagged, _) if self != Self::Yaml => key[..1].make_ascii_uppercase(),
                _ => {}
            }
            members.push((key, encoded));
        }
        if self == Self::Yaml {
            members.extend(extensions(value));
        }
        members
    }

    fn omits(self, rule: OmitRule, value: &Json) -> bool {
        match rule {
            OmitRule::IfEmpty => is_empty(value),
            OmitRule::Bytes => is_empty(value) || value == "0",
            OmitRule::Duration => value.is_null() || (value == "0s" && self != Self::Legacy),
            OmitRule::IfUnset => value.is_null(),
            OmitRule::Never => value.is_null() && self == Self::Yaml,
            OmitRule::Inline | OmitRule::Untagged => false,
            OmitRule::OptOut if self == Self::V2 => is_empty(value),
            OmitRule::OptOut => value.as_bool() != Some(false),
            OmitRule::SinceV5 => is_empty(value) || matches!(self, Self::V2 | Self::Legacy),
        }
    }

    fn encode(self, value: &Json, shape: &Shape) -> Encoded {
        match (shape, value) {
            (Shape::Struct(fields), Json::Object(_) | Json::Null) => {
                Encoded::Map(self.members(value, fields))
            }
            (Shape::List(item), Json::Array(items)) => {
                Encoded::List(items.iter().map(|value| self.encode(value, item)).collect())
            }
            (Shape::Map(item), Json::Object(map)) => {
                let members = map.iter().map(|(key, value)| match value {
                    Json::Null => (key.clone(), Encoded::Json(Json::Null)),
                    value => (key.clone(), self.encode(value, item)),
                });
                Encoded::Map(members.collect())
            }
            (Shape::Text, _) => text(value),
            (Shape::Texts, Json::Array(items)) => Encoded::List(items.iter().map(text).collect()),
            (Shape::Texts, _) => Encoded::List(vec![text(value)]),
            (Shape::Hosts, Json::Array(hosts)) if self != Self::Legacy => {
                let mut hosts = hosts.clone();
                hosts.sort_by(|a, b| a.as_str().cmp(&b.as_str()));
                Encoded::Json(hosts.into())
            }
            (Shape::SshKeys, Json::Object(keys)) => {
                let keys = keys.iter().map(|(id, path)| match path.as_str() {
                    None | Some("") => id.clone(),
                    Some(path) => format!("{id}={path}"),
                });
                Encoded::Json(keys.collect())
            }
            (Shape::Ulimit, _) if value.is_object() || (*value == 0 && self != Self::Legacy) => {
                let limits = ["soft", "hard"].map(|key| (key, value[key].as_i64().unwrap_or(0)));
                let members = limits
                    .into_iter()
                    .filter(|(_, limit)| *limit != 0 || self == Self::Yaml)
                    .map(|(key, limit)| (key.to_owned(), Encoded::Json(limit.into())));
                Encoded::Map(members.collect())
            }
            _ => Encoded::Json(value.clone()),
        }
    }
}

/// The `x-` members of a mapping.
pub(crate) fn extensions(value: &Json) -> impl Iterator<Item = (String, Encoded)> {
    let members = value.as_object().into_iter().flatten();
    members
        .filter(|(key, _)| is_extension(key))
        .map(|(key, value)| (key.clone(), Encoded::Json(value.clone())))
}

fn text(value: &Json) -> Encoded {
    Encoded::Json(match value {
        Json::String(_) => value.clone(),
        other => other.to_string().into(),
    })
}

fn is_empty(value: &Json) -> bool {
    match value {
        Json::Null => true,
        Json::Bool(value) => !value,
        Json::Number(number) => number.as_f64() == Some(0.0),
        Json::String(text) => text.is_empty(),
        Json::Array(items) => items.is_empty(),
        Json::Object(map) => map.is_empty(),
    }
}
