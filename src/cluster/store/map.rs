//! The store's data model: the entries, the current revision and the recent history.
//!
//! The map is deterministic and performs no I/O: the same transactions in the same order give the same
//! entries, results and history on every member. Clones are cheap because they share their entries.

use std::collections::BTreeMap;
use std::ops::Bound;

use imbl::OrdMap;
use orc_base::{Error, Kind, Result};

use crate::history::History;
pub use crate::history::Limits;
use crate::index::KeysByValue;
use crate::model::{
    Change, CommitResult, Entry, Event, GetResult, Index, Key, Listing, Precondition, Range,
    Revision, Transaction,
};

/// Entries by key, with history.
#[derive(Debug, Clone)]
pub struct Map {
    entries: OrdMap<Key, Entry>,
    revision: Revision,
    history: History,
    indexes: BTreeMap<Index, KeysByValue>,
}

impl Map {
    /// Creates an empty map with the given history limits.
    pub fn new(limits: Limits) -> Self {
        Self {
            entries: OrdMap::new(),
            revision: Revision::default(),
            history: History::new(Revision::default(), limits),
            indexes: BTreeMap::new(),
        }
    }

    /// Rebuilds a map from its entries, in any order, and its history, oldest first.
    pub(crate) fn restore(
        limits: Limits,
        (compacted, revision): (Revision, Revision),
        entries: impl IntoIterator<Item = Entry>,
        events: impl IntoIterator<Item = Event>,
    ) -> Self {
        let entries = entries.into_iter();
        Self {
            entries: entries.map(|entry| (entry.key.clone(), entry)).collect(),
            revision,
            history: History::restore(compacted, limits, events),
            indexes: BTreeMap::new(),
        }
    }

    /// Roughly the size of a snapshot. Takes linear time.
    pub(crate) fn approximate_size(&self) -> usize {
        let values: usize = self.entries.values().map(|entry| entry.value.len()).sum();
        values + self.history.bytes()
    }

    /// The entries after `key`, in key order.
    pub(crate) fn entries_after(&self, key: Option<&Key>) -> impl Iterator<Item = &Entry> {
        let from = key.map_or(Bound::Unbounded, Bound::Excluded);
        let range = self.entries.range::<_, Key>((from, Bound::Unbounded));
        range.map(|(_, entry)| entry)
    }

    /// The events after `revision`, which must not be older than the compacted revision.
    pub(crate) fn events_after(
        &self,
        revision: Revision,
    ) -> impl Iterator<Item = &std::sync::Arc<Event>> {
        self.history.after(revision)
    }

    /// The revision of the last change.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The oldest revision that can still be read.
    pub fn compacted_revision(&self) -> Revision {
        self.history.compacted()
    }

    /// Applies a transaction that has passed [`Transaction::validate`].
    pub fn apply(&mut self, transaction: &Transaction) -> CommitResult {
        for (index, precondition) in transaction.preconditions.iter().enumerate() {
            let (key, holds) = match precondition {
                Precondition::Absent(key) => (key, !self.entries.contains_key(key)),
                Precondition::Present(key) => (key, self.entries.contains_key(key)),
                Precondition::Unchanged(key, revision) => {
                    let found = self.entries.get(key);
                    (key, found.is_some_and(|e| e.modified == *revision))
                }
            };
            if !holds {
                return CommitResult::Rejected {
                    precondition: index,
                    current: self.entries.get(key).cloned(),
                };
            }
        }
        for change in &transaction.changes {
            self.apply_change(change);
        }
        CommitResult::Committed {
            revision: self.revision,
        }
    }

    fn apply_change(&mut self, change: &Change) {
        let next = Revision(self.revision.0 + 1);
        let event = match change {
            Change::Put(key, value) => {
                let previous = self.entries.get(key).cloned();
                let entry = Entry {
                    key: key.clone(),
                    value: value.clone(),
                    created: previous.as_ref().map_or(next, |p| p.created),
                    modified: next,
                };
                self.entries.insert(key.clone(), entry.clone());
                Event::Put { entry, previous }
            }
            Change::Remove(key) => match self.entries.remove(key) {
                Some(previous) => Event::Removed {
                    revision: next,
                    previous,
                },
                None => return,
            },
        };
        self.revision = next;
        for (index, keys) in &mut self.indexes {
            keys.apply(index, &event);
        }
        self.history.push(event);
    }

    pub(crate) fn has_index(&self, index: &Index) -> bool {
        self.indexes.contains_key(index)
    }

    pub(crate) fn add_index(&mut self, index: &Index) {
        let build = || KeysByValue::new(index, self.entries.values());
        self.indexes.entry(index.clone()).or_insert_with(build);
    }

    /// Reads a key at revision `at`, or at the current one. Fails with `Expired` or `Invalid` like
    /// [`crate::Store::get`].
    pub fn get(&self, key: &Key, at: Option<Revision>) -> Result<GetResult> {
        let at = self.resolve_revision(at)?;
        let first_later_event = self.history.after(at).find(|event| event.key() == key);
        Ok(GetResult {
            entry: match first_later_event {
                Some(event) => event.previous().cloned(),
                None => self.entries.get(key).cloned(),
            },
            revision: at,
        })
    }

    /// Lists a range at revision `at`, or at the current one.
    pub fn list(&self, range: &Range, at: Option<Revision>) -> Result<Listing> {
        let at = self.resolve_revision(at)?;
        let entries = self.entries_at(range, at);
        let from = match &range.after {
            Some(key) if key.as_str() >= range.prefix.as_str() => Bound::Excluded(key.as_str()),
            _ => Bound::Included(range.prefix.as_str()),
        };
        let mut in_range = entries
            .range::<_, str>((from, Bound::Unbounded))
            .map(|(_, entry)| entry)
            .take_while(|entry| entry.key.as_str().starts_with(&range.prefix));
        let limit = match range.limit {
            0 => usize::MAX,
            limit => limit,
        };
        Ok(Listing {
            entries: in_range.by_ref().take(limit).cloned().collect(),
            revision: at,
            remaining: in_range.count(),
        })
    }

    /// Returns the candidates for `range` as of revision `at`, by undoing later events, newest first.
    fn entries_at(&self, range: &Range, at: Revision) -> OrdMap<Key, Entry> {
        let hinted = range.hint.as_ref().and_then(|hint| {
            let keys = self.indexes.get(&hint.index)?.get(&hint.value);
            Some(
                keys.map(|key| (key.clone(), self.entries[key].clone()))
                    .collect(),
            )
        });
        let mut entries = hinted.unwrap_or_else(|| self.entries.clone());
        let in_range =
            |event: &&std::sync::Arc<Event>| event.key().as_str().starts_with(&range.prefix);
        for event in self.history.after(at).rev().filter(in_range) {
            match event.previous() {
                Some(previous) => entries.insert(previous.key.clone(), previous.clone()),
                None => entries.remove(event.key()),
            };
        }
        entries
    }

    fn resolve_revision(&self, at: Option<Revision>) -> Result<Revision> {
        let at = at.unwrap_or(self.revision);
        if at > self.revision {
            return Err(Error::invalid(format!(
                "revision {at} is in the future: the current revision is {}",
                self.revision
            )));
        }
        if at < self.history.compacted() {
            return Err(expired_error(at, self.history.compacted()));
        }
        Ok(at)
    }

    /// Returns up to `limit` events under `prefix` after revision `after`, and the revision up to which they
    /// are complete. Fails with `Expired` if that history has been compacted.
    pub(crate) fn changes(
        &self,
        prefix: &str,
        after: Revision,
        limit: usize,
    ) -> Result<(Vec<std::sync::Arc<Event>>, Revision)> {
        if after < self.history.compacted() {
            return Err(expired_error(after, self.history.compacted()));
        }
        let mut found = Vec::new();
        for event in self.history.after(after) {
            if found.len() == limit {
                let reached = found
                    .last()
                    .map_or(after, |e: &std::sync::Arc<Event>| e.revision());
                return Ok((found, reached));
            }
            if event.key().as_str().starts_with(prefix) {
                found.push(event.clone());
            }
        }
        Ok((found, self.revision.max(after)))
    }

    /// Discards the history up to and including `revision`.
    pub fn compact(&mut self, revision: Revision) {
        self.history.compact(revision.min(self.revision));
    }
}

fn expired_error(requested: Revision, compacted: Revision) -> Error {
    Error::new(
        Kind::Expired,
        format!(
            "revision {requested} is too old: the oldest available revision is {compacted}; list again"
        ),
    )
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn key(name: &str) -> Key {
        Key::new(name).unwrap()
    }

    fn put(name: &str, value: &str) -> Change {
        Change::Put(key(name), Bytes::from(value.to_owned()))
    }

    fn commit(map: &mut Map, changes: Vec<Change>) -> u64 {
        let transaction = Transaction {
            preconditions: Vec::new(),
            changes,
        };
        match map.apply(&transaction) {
            CommitResult::Committed { revision } => revision.0,
            rejected @ CommitResult::Rejected { .. } => panic!("{rejected:?}"),
        }
    }

    fn dump(map: &Map, prefix: &str, at: Option<u64>) -> String {
        let range = Range {
            prefix: prefix.to_owned(),
            ..Range::default()
        };
        let listing = map.list(&range, at.map(Revision)).unwrap();
        let entry = |e: &Entry| {
            format!(
                "{}={}@{}",
                e.key,
                String::from_utf8_lossy(&e.value),
                e.modified
            )
        };
        listing
            .entries
            .iter()
            .map(entry)
            .collect::<Vec<_>>()
            .join(" ")
    }

    #[test]
    fn reads_at_past_revisions() {
        let mut map = Map::new(Limits::default());
        assert_eq!(
            commit(
                &mut map,
                vec![put("a/1", "x"), put("a/2", "y"), put("b/1", "z")]
            ),
            3
        );
        assert_eq!(commit(&mut map, vec![Change::Remove(key("none"))]), 3);
        assert_eq!(
            commit(&mut map, vec![put("a/1", "w"), Change::Remove(key("a/2"))]),
            5
        );
        assert_eq!(dump(&map, "a/", None), "a/1=w@4");
        assert_eq!(dump(&map, "a/", Some(4)), "a/1=w@4 a/2=y@2");
        assert_eq!(dump(&map, "a/", Some(3)), "a/1=x@1 a/2=y@2");
        assert_eq!(dump(&map, "a/", Some(0)), "");
        assert_eq!(dump(&map, "", Some(2)), "a/1=x@1 a/2=y@2");
        let past = map.get(&key("a/2"), Some(Revision(4))).unwrap();
        assert_eq!(past.entry.unwrap().created, Revision(2));
        assert_eq!(map.get(&key("a/2"), None).unwrap().entry, None);
    }

    #[test]
    fn failed_precondition_changes_nothing() {
        let mut map = Map::new(Limits::default());
        commit(&mut map, vec![put("a", "1")]);
        let preconditions = [
            Precondition::Absent(key("a")),
            Precondition::Present(key("b")),
            Precondition::Unchanged(key("a"), Revision(7)),
            Precondition::Unchanged(key("b"), Revision(0)),
        ];
        for precondition in preconditions {
            let transaction = Transaction {
                preconditions: vec![Precondition::Present(key("a")), precondition.clone()],
                changes: vec![put("a", "2"), put("c", "3")],
            };
            let result = map.apply(&transaction);
            assert!(
                matches!(
                    result,
                    CommitResult::Rejected {
                        precondition: 1,
                        ..
                    }
                ),
                "{precondition:?} {result:?}"
            );
            assert_eq!(dump(&map, "", None), "a=1@1");
        }
        let transaction = Transaction {
            preconditions: vec![
                Precondition::Unchanged(key("a"), Revision(1)),
                Precondition::Absent(key("b")),
            ],
            changes: vec![put("b", "2")],
        };
        assert_eq!(
            map.apply(&transaction),
            CommitResult::Committed {
                revision: Revision(2)
            }
        );
    }

    #[test]
    fn lists_are_paginated() {
        let mut map = Map::new(Limits::default());
        commit(
            &mut map,
            (0..10).map(|n| put(&format!("p/{n}"), "")).collect(),
        );
        commit(&mut map, vec![put("p", ""), put("q", ""), put("p0", "")]);
        let mut range = Range {
            prefix: "p/".to_owned(),
            after: None,
            limit: 4,
            hint: None,
        };
        let mut pages = Vec::new();
        loop {
            let page = map.list(&range, Some(Revision(10))).unwrap();
            pages.push((page.entries.len(), page.remaining));
            if page.remaining == 0 {
                break;
            }
            range.after = page.entries.last().map(|e| e.key.clone());
        }
        assert_eq!(pages, [(4, 6), (4, 2), (2, 0)]);
    }

    #[test]
    fn evicted_revisions_are_expired() {
        let limits = Limits {
            events: 3,
            bytes: 1000,
        };
        let mut map = Map::new(limits);
        for n in 0..5 {
            commit(&mut map, vec![put("k", &n.to_string())]);
        }
        assert_eq!(map.compacted_revision(), Revision(2));
        assert_eq!(dump(&map, "", Some(2)), "k=1@2");
        let error = map.list(&Range::default(), Some(Revision(1))).unwrap_err();
        assert_eq!(error.kind(), Kind::Expired);
        assert_eq!(
            error.to_string(),
            "revision 1 is too old: the oldest available revision is 2; list again"
        );
        assert!(map.changes("", Revision(1), 9).is_err());
        assert_eq!(map.changes("", Revision(2), 9).unwrap().0.len(), 3);
        assert_eq!(map.changes("", Revision(2), 2).unwrap().1, Revision(4));
        commit(&mut map, vec![put("k", &"x".repeat(2000))]);
        assert_eq!(map.compacted_revision(), Revision(5));
        map.compact(Revision(100));
        assert_eq!(map.compacted_revision(), Revision(6));
        assert_eq!(dump(&map, "", None).len(), 2004);
        let future = map.get(&key("k"), Some(Revision(7))).unwrap_err();
        assert_eq!(future.kind(), Kind::Invalid);
    }

    #[test]
    fn key_and_transaction_limits() {
        assert!(Key::new("").is_err());
        assert!(Key::new("a\nb").is_err());
        assert!(Key::new("x".repeat(1025)).is_err());
        let check = |changes| {
            Transaction {
                preconditions: Vec::new(),
                changes,
            }
            .validate()
            .map_err(|error| error.to_string())
        };
        assert_eq!(
            check(vec![put("a", ""), Change::Remove(key("a"))]).unwrap_err(),
            "transaction modifies a more than once"
        );
        let large = "x".repeat((3 << 20) + 1);
        assert!(
            check(vec![put("a", &large)])
                .unwrap_err()
                .contains("3145729 bytes")
        );
        let many = (0..10_001).map(|n| put(&n.to_string(), "")).collect();
        assert!(
            check(many)
                .unwrap_err()
                .contains("10001 conditions and operations")
        );
    }
}
