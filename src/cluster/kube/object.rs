//! [`Object`]: an unstructured Kubernetes object, with typed accessors for its metadata.
//!
//! The JSON itself is what is stored, so unknown fields survive every read and write. Typed views
//! ([`Object::to`]) are read-only copies and are never written back whole. `Display` and `Debug` print only
//! the kind, name and version, so logs never contain a Secret's data.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use orc_base::revision::Revision;
use orc_base::{Context, Error, Result, Time};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::stored::StoredJson;

/// The maximum size of an object's JSON, which is also the limit for request bodies.
pub const MAX_BYTES: usize = 3 << 20;
/// The maximum nesting depth of JSON objects and arrays.
pub const MAX_DEPTH: usize = 96;

/// An object of any kind. Clones are copy-on-write, and an object from the store is parsed on first access.
#[derive(Clone, Default)]
pub struct Object(Arc<Json>);

#[derive(Clone, Default)]
struct Json {
    fields: OnceLock<Map<String, Value>>,
    /// The serialized form; cleared when the fields are modified.
    stored: Option<StoredJson>,
}

/// An entry of `metadata.ownerReferences`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OwnerReference {
    /// For example `apps/v1`.
    pub api_version: String,
    /// For example `ReplicaSet`.
    pub kind: String,
    /// The owner's name, in the dependent's namespace.
    pub name: String,
    pub uid: String,
    /// Whether this is the managing controller; at most one owner is.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub controller: bool,
    /// Whether foreground deletion of the owner waits for this dependent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub block_owner_deletion: bool,
}

impl Object {
    /// An object with only a kind and a name. `namespace` is empty for cluster-scoped kinds.
    pub fn new(api_version: &str, kind: &str, namespace: &str, name: &str) -> Self {
        let mut object = Self::default();
        object.set(&["apiVersion"], api_version);
        object.set(&["kind"], kind);
        object.set(&["metadata", "name"], name);
        if !namespace.is_empty() {
            object.set(&["metadata", "namespace"], namespace);
        }
        object
    }

    /// Fails with `Invalid` if `value` is not a JSON object or is nested too deeply.
    pub fn from_value(value: Value) -> Result<Self> {
        if depth(&value, MAX_DEPTH) > MAX_DEPTH {
            return Err(Error::invalid(format!(
                "object exceeds the maximum nesting depth of {MAX_DEPTH}"
            )));
        }
        match value {
            Value::Object(map) => Ok(Self(Arc::new(Json {
                fields: map.into(),
                stored: None,
            }))),
            _ => Err(Error::invalid("not a JSON object")),
        }
    }

    /// Wraps stored JSON and its store revision. Fails with `Invalid` if it is not a JSON object.
    pub fn from_stored(text: &Bytes, revision: Revision) -> Result<Self> {
        Ok(Self(Arc::new(Json {
            fields: OnceLock::new(),
            stored: Some(StoredJson::new(text, revision)?),
        })))
    }

    /// Converts a typed value, such as one of `k8s_openapi`. Fails with `Invalid` unless it serializes to a
    /// JSON object.
    pub fn from_typed<T: Serialize>(typed: &T) -> Result<Self> {
        Self::from_value(serde_json::to_value(typed)?)
    }

    /// Deserializes a typed copy. Fails with `Invalid` if a field does not match `T`.
    pub fn to<T: DeserializeOwned>(&self) -> Result<T> {
        T::deserialize(self.as_map()).context(|| format!("decode {self}"))
    }

    pub fn as_map(&self) -> &Map<String, Value> {
        let Json { fields, stored } = &*self.0;
        fields.get_or_init(|| stored.as_ref().map_or_else(Map::new, StoredJson::parse))
    }

    pub fn as_map_mut(&mut self) -> &mut Map<String, Value> {
        self.as_map();
        let json = Arc::make_mut(&mut self.0);
        json.stored = None;
        json.fields.get_mut().expect("the fields were parsed above")
    }

    pub fn into_value(self) -> Value {
        let Json { fields, stored } = Arc::unwrap_or_clone(self.0);
        let fields = fields.into_inner().or_else(|| Some(stored?.parse()));
        Value::Object(fields.unwrap_or_default())
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        match &self.0.stored {
            Some(stored) => stored.to_bytes(),
            None => {
                serde_json::to_vec(self.as_map()).expect("serializing a JSON value cannot fail")
            }
        }
    }

    /// The object's metadata, serialized as a `PartialObjectMetadata`.
    pub fn metadata(&self) -> Vec<u8> {
        let metadata = match &self.0.stored {
            Some(stored) => stored.metadata(),
            None => self.get(&["metadata"]).to_string().into(),
        };
        let head = br#"{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/v1","metadata":"#;
        [head, &metadata[..], b"}"].concat()
    }

    /// A copy for computing table columns. It may lack the resource version, `managedFields` and
    /// `spec.volumes`, which are slow to decode.
    #[must_use]
    pub fn summary(&self) -> Self {
        let undecoded = self
            .0
            .stored
            .as_ref()
            .filter(|_| self.0.fields.get().is_none());
        undecoded.and_then(StoredJson::summary).map_or_else(
            || self.clone(),
            |map| {
                Self(Arc::new(Json {
                    fields: map.into(),
                    stored: None,
                }))
            },
        )
    }

    /// The value at a path of field names.
    pub fn at(&self, path: &[&str]) -> Option<&Value> {
        let (first, rest) = path.split_first()?;
        rest.iter()
            .try_fold(self.as_map().get(*first)?, |value, name| value.get(name))
    }

    /// The value at a path, or `null` if it is missing.
    pub fn get(&self, path: &[&str]) -> &Value {
        self.at(path).unwrap_or(&Value::Null)
    }

    /// A mutable reference to a top-level field.
    pub fn field_mut(&mut self, name: &str) -> Option<&mut Value> {
        self.as_map_mut().get_mut(name)
    }

    /// The string at a path, or `""` if there is none.
    pub fn text(&self, path: &[&str]) -> &str {
        self.at(path).and_then(Value::as_str).unwrap_or_default()
    }

    /// The integer at a path.
    pub fn number(&self, path: &[&str]) -> Option<i64> {
        self.at(path).and_then(Value::as_i64)
    }

    /// Whether the value at a path is `true`.
    pub fn flag(&self, path: &[&str]) -> bool {
        self.at(path).and_then(Value::as_bool).unwrap_or_default()
    }

    /// The array at a path, or an empty slice if there is none.
    pub fn list(&self, path: &[&str]) -> &[Value] {
        match self.at(path) {
            Some(Value::Array(items)) => items,
            _ => &[],
        }
    }

    /// Sets the value at a path, creating intermediate objects.
    pub fn set(&mut self, path: &[&str], value: impl Into<Value>) {
        let Some((last, parents)) = path.split_last() else {
            return;
        };
        let mut map = self.as_map_mut();
        for name in parents {
            let next = map.entry(*name).or_insert_with(|| Map::new().into());
            if !next.is_object() {
                *next = Map::new().into();
            }
            map = next
                .as_object_mut()
                .expect("the value was set to an object above");
        }
        map.insert((*last).to_owned(), value.into());
    }

    /// Sets a field that is absent, `null` or an empty string.
    pub fn set_default(&mut self, path: &[&str], value: impl Into<Value>) {
        if self.at(path).is_none_or(|old| old.is_null() || old == "") {
            self.set(path, value);
        }
    }

    /// Removes and returns the value at a path.
    pub fn remove(&mut self, path: &[&str]) -> Option<Value> {
        let (last, parents) = path.split_last()?;
        let map = parents.iter().try_fold(self.as_map_mut(), |map, name| {
            map.get_mut(*name).and_then(Value::as_object_mut)
        })?;
        map.remove(*last)
    }

    pub fn api_version(&self) -> &str {
        self.text(&["apiVersion"])
    }

    pub fn kind(&self) -> &str {
        self.text(&["kind"])
    }

    /// Empty until a name has been generated from `generateName`.
    pub fn name(&self) -> &str {
        self.text(&["metadata", "name"])
    }

    /// Empty for a cluster-scoped object.
    pub fn namespace(&self) -> &str {
        self.text(&["metadata", "namespace"])
    }

    /// Distinguishes the object from earlier and later ones with the same name.
    pub fn uid(&self) -> &str {
        self.text(&["metadata", "uid"])
    }

    /// `metadata.resourceVersion`, or `""` if it is not set.
    pub fn resource_version(&self) -> &str {
        self.text(&["metadata", "resourceVersion"])
    }

    /// The store revision of the last write.
    pub fn revision(&self) -> Option<Revision> {
        self.resource_version().parse().ok().map(Revision)
    }

    /// Incremented on each change to `spec`.
    pub fn generation(&self) -> i64 {
        self.number(&["metadata", "generation"]).unwrap_or_default()
    }

    pub fn labels(&self) -> BTreeMap<&str, &str> {
        self.string_map(&["metadata", "labels"])
    }

    pub fn label(&self, key: &str) -> Option<&str> {
        self.at(&["metadata", "labels", key])?.as_str()
    }

    pub fn annotations(&self) -> BTreeMap<&str, &str> {
        self.string_map(&["metadata", "annotations"])
    }

    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.at(&["metadata", "annotations", key])?.as_str()
    }

    /// The string map at a path. Values of other types are skipped.
    pub fn string_map(&self, path: &[&str]) -> BTreeMap<&str, &str> {
        match self.at(path) {
            Some(Value::Object(map)) => map
                .iter()
                .filter_map(|(key, value)| Some((key.as_str(), value.as_str()?)))
                .collect(),
            _ => BTreeMap::new(),
        }
    }

    /// The owner references. Malformed entries are skipped.
    pub fn owners(&self) -> Vec<OwnerReference> {
        self.list(&["metadata", "ownerReferences"])
            .iter()
            .filter_map(|owner| OwnerReference::deserialize(owner).ok())
            .collect()
    }

    /// The owner reference with `controller: true`.
    pub fn controller(&self) -> Option<OwnerReference> {
        self.owners().into_iter().find(|owner| owner.controller)
    }

    pub fn finalizers(&self) -> Vec<&str> {
        self.list(&["metadata", "finalizers"])
            .iter()
            .filter_map(Value::as_str)
            .collect()
    }

    pub fn creation_time(&self) -> Option<Time> {
        self.time(&["metadata", "creationTimestamp"])
    }

    /// `metadata.deletionTimestamp`; `None` unless deletion was requested.
    pub fn deletion_time(&self) -> Option<Time> {
        self.time(&["metadata", "deletionTimestamp"])
    }

    pub fn is_being_deleted(&self) -> bool {
        !self.text(&["metadata", "deletionTimestamp"]).is_empty()
    }

    /// The RFC 3339 timestamp at a path.
    pub fn time(&self, path: &[&str]) -> Option<Time> {
        self.text(path).parse().ok()
    }
}

impl PartialEq for Object {
    fn eq(&self, other: &Self) -> bool {
        self.as_map() == other.as_map()
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.namespace() {
            "" => write!(f, "{} {}", self.kind(), self.name()),
            namespace => write!(f, "{} {namespace}/{}", self.kind(), self.name()),
        }
    }
}

impl fmt::Debug for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}@{}", self.resource_version())
    }
}

impl Serialize for Object {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.as_map().serialize(serializer)
    }
}

impl From<Object> for Value {
    fn from(object: Object) -> Self {
        object.into_value()
    }
}

/// The nesting depth of a value, capped at `max + 1`.
pub fn depth(value: &Value, max: usize) -> usize {
    if max == 0 {
        return 1;
    }
    let deepest = match value {
        Value::Array(items) => items.iter().map(|item| depth(item, max - 1)).max(),
        Value::Object(map) => map.values().map(|item| depth(item, max - 1)).max(),
        _ => return 0,
    };
    1 + deepest.unwrap_or_default()
}

/// Formats a time as in Kubernetes metadata: RFC 3339 in whole seconds.
pub fn format_time(time: Time) -> String {
    Time::from_secs(time.secs()).to_string()
}

/// Formats a time as a Kubernetes `MicroTime`: RFC 3339 with six fractional digits.
pub fn format_micro_time(time: Time) -> String {
    let whole = format_time(time);
    let fraction = time.nanos().rem_euclid(1_000_000_000) / 1000;
    format!("{}.{fraction:06}Z", whole.trim_end_matches('Z'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn parse(bytes: &[u8]) -> Result<Object> {
        Object::from_value(serde_json::from_slice(bytes).unwrap())
    }

    #[test]
    fn preserves_unknown_fields() {
        let text = br#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"a","labels":{"x":"y"}},"spec":{"odd":[1,{"a":null}]}}"#;
        let mut object = parse(text).unwrap();
        assert_eq!((object.name(), object.label("x")), ("a", Some("y")));
        object.set(&["status", "phase"], "Running");
        assert_eq!(object.text(&["status", "phase"]), "Running");
        assert_eq!(object.remove(&["status", "phase"]), Some(json!("Running")));
        assert_eq!(object.at(&["spec", "odd", "0"]), None);
        assert!(
            String::from_utf8(object.to_bytes())
                .unwrap()
                .contains("odd")
        );
    }

    #[test]
    fn formatting_omits_values() {
        let mut secret = Object::new("v1", "Secret", "ns", "s");
        secret.set(&["data", "key"], "aHVudGVyMg==");
        assert_eq!(format!("{secret:?} {secret}"), "Secret ns/s@ Secret ns/s");
    }

    #[test]
    fn rejects_deep_nesting_and_non_objects() {
        let deep = format!("{}{}", r#"{"a":"#.repeat(100), "1") + &"}".repeat(100);
        assert!(parse(deep.as_bytes()).is_err());
        assert!(parse(b"[]").is_err());
    }

    #[test]
    fn writes_times_as_kubernetes_does() {
        let time: Time = "2026-11-21T04:25:35.12345678Z".parse().unwrap();
        assert_eq!(format_time(time), "2026-11-21T04:25:35Z");
        assert_eq!(format_micro_time(time), "2026-11-21T04:25:35.123456Z");
    }
}
