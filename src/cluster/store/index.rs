//! Indexes entries by a string member of their JSON values, for example to find the pods of one node.
//!
//! Values are searched as text, so a member of that name matches at any depth. Readers must filter the
//! results.

use std::collections::BTreeSet;

use imbl::{OrdMap, OrdSet};

use crate::model::{Entry, Event, Index, Key};

impl Index {
    /// The values under which `entry` is indexed.
    fn values<'a>(&self, entry: Option<&'a Entry>) -> BTreeSet<&'a str> {
        let Some(entry) = entry.filter(|entry| entry.key.as_str().starts_with(&self.prefix)) else {
            return BTreeSet::new();
        };
        let start = format!("\"{}\":\"", self.field);
        memchr::memmem::find_iter(&entry.value, &start)
            .filter_map(|at| {
                let rest = &entry.value[at + start.len()..];
                str::from_utf8(&rest[..memchr::memchr(b'"', rest)?.min(self.max_len)]).ok()
            })
            .collect()
    }

    pub(crate) fn values_before_and_after<'a>(&self, event: &'a Event) -> [BTreeSet<&'a str>; 2] {
        let after = match event {
            Event::Put { entry, .. } => Some(entry),
            Event::Removed { .. } => None,
        };
        [self.values(event.previous()), self.values(after)]
    }
}

/// The contents of an index.
#[derive(Debug, Clone, Default)]
pub(crate) struct KeysByValue(OrdMap<String, OrdSet<Key>>);

impl KeysByValue {
    pub(crate) fn new<'a>(index: &Index, entries: impl Iterator<Item = &'a Entry>) -> Self {
        let mut all = Self::default();
        for entry in entries {
            for value in index.values(Some(entry)) {
                all.insert(value, &entry.key);
            }
        }
        all
    }

    pub(crate) fn apply(&mut self, index: &Index, event: &Event) {
        let [before, after] = index.values_before_and_after(event);
        for value in before.difference(&after) {
            if let Some(keys) = self.0.get_mut(*value) {
                keys.remove(event.key());
                if keys.is_empty() {
                    self.0.remove(*value);
                }
            }
        }
        for value in after.difference(&before) {
            self.insert(value, event.key());
        }
    }

    pub(crate) fn get(&self, value: &str) -> impl Iterator<Item = &Key> {
        self.0.get(value).into_iter().flatten()
    }

    fn insert(&mut self, value: &str, key: &Key) {
        self.0
            .entry(value.to_owned())
            .or_default()
            .insert(key.clone());
    }
}
