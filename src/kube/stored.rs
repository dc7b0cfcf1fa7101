//! An object's JSON as it stands in the store, without its version: that is the store's own.
//!
//! Who lists objects mostly passes them on as they are. So the text is only looked through, not read, and its version
//! is put in where it is written.

use bytes::Bytes;
use orc_base::{Error, Result};
use orc_store::Revision;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

#[derive(Clone)]
pub(crate) struct Stored {
    text: Bytes,
    revision: Revision,
    /// Where the fields of its metadata begin.
    metadata: usize,
    /// Where its metadata ends.
    metadata_end: usize,
}

#[derive(Deserialize)]
struct Outline<'t> {
    #[serde(borrow)]
    metadata: &'t RawValue,
}

#[derive(Deserialize)]
struct Managed<'t> {
    #[serde(borrow, rename = "managedFields")]
    fields: &'t RawValue,
}

impl Stored {
    /// `Invalid` when it is no JSON, or has no metadata.
    pub(crate) fn new(text: &Bytes, revision: Revision) -> Result<Self> {
        let outline: Outline<'_> = serde_json::from_slice(text)?;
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

    /// The fields, with the version.
    pub(crate) fn read(&self) -> Map<String, Value> {
        let map = serde_json::from_slice(&self.text);
        let mut map: Map<String, Value> = map.expect("it was looked through when it was found");
        map["metadata"]["resourceVersion"] = self.revision.to_string().into();
        map
    }

    /// The text, with the version.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        self.part(0, self.text.len())
    }

    /// The text of the metadata, with the version.
    pub(crate) fn metadata(&self) -> Vec<u8> {
        self.part(self.metadata - 1, self.metadata_end)
    }

    fn part(&self, start: usize, end: usize) -> Vec<u8> {
        let version = format!("\"resourceVersion\":\"{}\",", self.revision);
        [
            &self.text[start..self.metadata],
            version.as_bytes(),
            &self.text[self.metadata..end],
        ]
        .concat()
    }

    /// The same with an empty `managedFields`; `None` if it has no such field.
    pub(crate) fn unmanaged(&self) -> Option<Self> {
        let metadata = &self.text[self.metadata - 1..self.metadata_end];
        let fields = serde_json::from_slice::<Managed<'_>>(metadata)
            .ok()?
            .fields
            .get();
        let start = fields.as_ptr().addr() - self.text.as_ptr().addr();
        let text = [
            &self.text[..start],
            b"[]",
            &self.text[start + fields.len()..],
        ]
        .concat();
        Some(Self {
            text: text.into(),
            metadata_end: self.metadata_end + 2 - fields.len(),
            ..*self
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_written_as_it_is_read() {
        let text = br#"{"data":{"metadata":"{"},"kind":"ConfigMap","metadata":{"name":"a"},"z":[{"metadata":{}}]}"#;
        let stored = Stored::new(&Bytes::from_static(text), Revision(17)).unwrap();
        let map = stored.read();
        assert_eq!(map["metadata"]["resourceVersion"], "17");
        assert_eq!(
            serde_json::from_slice::<Map<_, _>>(&stored.to_bytes()).unwrap(),
            map
        );
    }

    #[test]
    fn cuts_out_the_metadata_and_the_managed_fields() {
        let text = br#"{"a":1,"metadata":{"managedFields":[{"manager":"m"}],"name":"a"},"z":2}"#;
        let stored = Stored::new(&Bytes::from_static(text), Revision(7)).unwrap();
        assert_eq!(
            stored.metadata(),
            br#"{"resourceVersion":"7","managedFields":[{"manager":"m"}],"name":"a"}"#
        );
        let unmanaged = stored.unmanaged().unwrap();
        assert_eq!(
            unmanaged.metadata(),
            br#"{"resourceVersion":"7","managedFields":[],"name":"a"}"#
        );
        assert_eq!(unmanaged.read()["z"], 2);
    }

    #[test]
    fn refuses_what_is_no_object() {
        for text in [
            "",
            "[]",
            "{}",
            r#"{"metadata":{}}"#,
            r#"{"metadata":[1]}"#,
            r#"{"metadata":{"name":"a"}"#,
        ] {
            assert!(Stored::new(&text.into(), Revision(1)).is_err(), "{text}");
        }
    }
}
