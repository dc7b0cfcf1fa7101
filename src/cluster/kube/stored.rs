//! An object's JSON as it is stored. It has no resource version; that is the store's revision.
//!
//! Lists mostly pass objects on unchanged, so the JSON is only scanned for its metadata, not parsed, and the
//! resource version is spliced in on output.

use bytes::Bytes;
use orc_base::revision::Revision;
use orc_base::{Error, Result};
use serde::de::{DeserializeSeed, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

#[derive(Clone)]
pub(crate) struct StoredJson {
    text: Bytes,
    revision: Revision,
    /// The offset just after the opening brace of `metadata`.
    metadata: usize,
    /// The offset just after its closing brace.
    metadata_end: usize,
}

#[derive(Deserialize)]
struct MetadataOnly<'t> {
    #[serde(borrow)]
    metadata: &'t RawValue,
}

/// Decodes an object at this nesting depth, skipping the large fields that no table column uses.
struct SummaryVisitor(u8);

impl<'de> DeserializeSeed<'de> for SummaryVisitor {
    type Value = Map<String, Value>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for SummaryVisitor {
    type Value = Map<String, Value>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        let mut map = Map::new();
        while let Some(key) = fields.next_key::<String>()? {
            let value = match (self.0, key.as_str()) {
                (0, "metadata" | "spec") => fields.next_value_seed(Self(1))?.into(),
                (1, "managedFields" | "volumes") => {
                    fields.next_value::<IgnoredAny>().map(|_| Value::Null)?
                }
                _ => fields.next_value()?,
            };
            map.insert(key, value);
        }
        Ok(map)
    }
}

impl StoredJson {
    /// Fails with `Invalid` if `text` is not JSON or has no metadata.
    pub(crate) fn new(text: &Bytes, revision: Revision) -> Result<Self> {
        let outline: MetadataOnly<'_> = serde_json::from_slice(text)?;
        let metadata = outline.metadata.get();
        if !metadata.starts_with("{\"") {
            return Err(Error::invalid("object has no metadata"));
        }
        let start = metadata.as_ptr().addr() - text.as_ptr().addr();
        Ok(Self {
            text: text.clone(),
            revision,
            metadata: start + 1,
            metadata_end: start + metadata.len(),
        })
    }

    /// Parses the object, including its resource version.
    pub(crate) fn parse(&self) -> Map<String, Value> {
        let map = serde_json::from_slice(&self.text);
        let mut map: Map<String, Value> = map.expect("the JSON was validated on construction");
        map["metadata"]["resourceVersion"] = self.revision.to_string().into();
        map
    }

    /// The object's JSON, including its resource version.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        self.slice_with_version(0, self.text.len())
    }

    /// The JSON of `metadata`, including the resource version.
    pub(crate) fn metadata(&self) -> Vec<u8> {
        self.slice_with_version(self.metadata - 1, self.metadata_end)
    }

    fn slice_with_version(&self, start: usize, end: usize) -> Vec<u8> {
        let version = format!("\"resourceVersion\":\"{}\",", self.revision);
        [
            &self.text[start..self.metadata],
            version.as_bytes(),
            &self.text[self.metadata..end],
        ]
        .concat()
    }

    /// Parses the object without its resource version, `metadata.managedFields` and `spec.volumes`. `None` if
    /// `spec` is not an object.
    pub(crate) fn summary(&self) -> Option<Map<String, Value>> {
        let mut deserializer =
            serde_json::Deserializer::from_str(std::str::from_utf8(&self.text).ok()?);
        SummaryVisitor(0).deserialize(&mut deserializer).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serialized_and_parsed_forms_agree() {
        let text = br#"{"data":{"metadata":"{"},"kind":"ConfigMap","metadata":{"name":"a"},"z":[{"metadata":{}}]}"#;
        let stored = StoredJson::new(&Bytes::from_static(text), Revision(17)).unwrap();
        let map = stored.parse();
        assert_eq!(map["metadata"]["resourceVersion"], "17");
        assert_eq!(
            serde_json::from_slice::<Map<_, _>>(&stored.to_bytes()).unwrap(),
            map
        );
    }

    #[test]
    fn extracts_metadata_and_skips_managed_fields() {
        let text = br#"{"a":1,"metadata":{"managedFields":[{"manager":"m"}],"name":"a"},"z":2}"#;
        let stored = StoredJson::new(&Bytes::from_static(text), Revision(7)).unwrap();
        assert_eq!(
            stored.metadata(),
            br#"{"resourceVersion":"7","managedFields":[{"manager":"m"}],"name":"a"}"#
        );
        let summary = serde_json::json!({ "a": 1, "metadata": { "managedFields": null, "name": "a" }, "z": 2 });
        assert_eq!(Value::from(stored.summary().unwrap()), summary);
    }

    #[test]
    fn rejects_json_without_metadata() {
        for text in [
            "",
            "[]",
            "{}",
            r#"{"metadata":{}}"#,
            r#"{"metadata":[1]}"#,
            r#"{"metadata":{"name":"a"}"#,
        ] {
            assert!(
                StoredJson::new(&text.into(), Revision(1)).is_err(),
                "{text}"
            );
        }
    }
}
