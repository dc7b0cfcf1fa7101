//! The invariant of retention: a write that a complete backup once held stays in a backup.

use std::collections::{BTreeMap, BTreeSet};

/// The rows of one backup, by the volume's key or the last component of the path. Checkouts may have one name each.
pub type Contents = Vec<(String, Vec<u32>)>;

/// The rows that each backup held when it was first seen, by its ID.
#[derive(Default)]
pub(crate) struct Held(BTreeMap<String, BTreeSet<(String, u32)>>);

impl Held {
    /// The user has removed it by name.
    pub(crate) fn forget(&mut self, id: &str) {
        self.0.remove(id);
    }

    /// Reads the new ones among the backups that exist, and returns the writes that were lost with the others.
    pub(crate) fn lost(
        &mut self,
        ids: &BTreeSet<String>,
        mut read: impl FnMut(&str) -> Contents,
    ) -> Vec<(String, u32)> {
        for id in ids {
            self.0.entry(id.clone()).or_insert_with(|| {
                read(id)
                    .into_iter()
                    .flat_map(|(name, rows)| rows.into_iter().map(move |row| (name.clone(), row)))
                    .collect()
            });
        }
        let expired = Vec::from_iter(self.0.extract_if(.., |id, _| !ids.contains(id)));
        let writes = expired.into_iter().flat_map(|(_, writes)| writes);
        writes
            .filter(|write| self.0.values().all(|kept| !kept.contains(write)))
            .collect()
    }
}
