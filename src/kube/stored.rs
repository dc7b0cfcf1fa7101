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
}

#[derive(Deserialize)]
struct Outline<'t> {
    #[serde(borrow)]
    metadata: &'t RawValue,
}

impl Stored {
    /// `Invalid` when it is no JSON, or has no metadata.
    pub(crate) fn new(text: &Bytes, revision: Revision) -> Result<Self> {
        let outline: Outline<'_> = serde_json::from_slice(text)?;
        let metadata = outline.metadata.get();
        if !metadata.starts_with("{\"") {
            return Err(Error::invalid("object has no metadata"));
        }
        Ok(Self {
            text: text.clone(),
            revision,
            metadata: metadata.as_ptr().addr() - text.as_ptr().addr() + 1,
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
        let (before, behind) = self.text.split_at(self.metadata);
        let version = format!("\"resourceVersion\":\"{}\",", self.revision);
        [before, version.as_bytes(), behind].concat()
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
