//! Build cache keys: digests of every input that a step's result depends on.
//!
//! Each field is length-prefixed, so different inputs never produce the same bytes. A key starts with a
//! version and its kind, so that a change to a step's semantics invalidates old records.

use std::path::Path;

use std::os::unix::ffi::OsStrExt;

use orc_notation::digest::{Digest, Hasher};

/// Bump this when the same instruction starts to produce a different result.
const VERSION: &str = "orc build 1";

/// Builds a cache key.
#[derive(Debug, Clone)]
pub(crate) struct KeyHasher(Hasher);

impl KeyHasher {
    /// `kind` separates keys of different purposes.
    pub(crate) fn new(kind: &str) -> Self {
        let mut hasher = Self(Hasher::sha256());
        hasher.text(VERSION);
        hasher.text(kind);
        hasher
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.0.update(&(bytes.len() as u64).to_le_bytes());
        self.0.update(bytes);
    }

    pub(crate) fn text(&mut self, text: &str) {
        self.bytes(text.as_bytes());
    }

    pub(crate) fn path(&mut self, path: &Path) {
        self.bytes(path.as_os_str().as_bytes());
    }

    pub(crate) fn number(&mut self, number: u64) {
        self.0.update(&number.to_le_bytes());
    }

    pub(crate) fn option(&mut self, text: Option<&str>) {
        self.number(u64::from(text.is_some()));
        self.text(text.unwrap_or_default());
    }

    pub(crate) fn list<T: AsRef<str>>(&mut self, texts: &[T]) {
        self.number(texts.len() as u64);
        for text in texts {
            self.text(text.as_ref());
        }
    }

    pub(crate) fn finish(self) -> Digest {
        self.0.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_boundaries_affect_the_key() {
        let key = |texts: &[&[&str]]| {
            let mut hasher = KeyHasher::new("test");
            for list in texts {
                hasher.list(list);
            }
            hasher.finish()
        };
        let keys = [
            key(&[&["ab"]]),
            key(&[&["a", "b"]]),
            key(&[&["a"], &["b"]]),
            key(&[&["a", "b"], &[]]),
            key(&[&[], &["a", "b"]]),
            key(&[&["", "ab"]]),
        ];
        let mut unique = keys.to_vec();
        unique.sort();
        unique.dedup();
        assert_eq!(unique.len(), keys.len());
        assert_eq!(key(&[&["ab"]]), keys[0]);
    }
}
