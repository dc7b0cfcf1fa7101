//! Build cache records, which map a step's cache key to its result.
//!
//! This module performs no I/O: `store/cache` persists `Records` and asks it what to prune. A record
//! references either a step's layer and blob, which protects them from garbage collection, or a cache mount.
//! Losing a record costs time, but never an image. A record whose files may not have reached the disk is
//! *unsynced*, and is valid only until the next reboot.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use orc_base::format::Format;
use orc_base::{Error, Result, Time};
use orc_notation::digest::Digest;

use orc_registry::oci::manifest::Descriptor;

const VERSION: u32 = 1;
/// The format of `cache.json`.
pub const FORMAT: Format = Format {
    name: "build cache",
    version: VERSION,
};
/// Beyond this, the least recently used records are evicted.
const MAX_RECORDS: usize = 20_000;

/// The result of a build step, keyed by a digest of all its inputs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheRecord {
    pub key: Digest,
    pub kind: CacheKind,
    /// The diff ID of the step's layer. `None` if the step changes nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layer: Option<Digest>,
    /// The layer's compressed blob, if it has been created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blob: Option<CachedBlob>,
    /// The step as shown to users, such as `RUN make`.
    pub description: String,
    /// The keys of the steps that it builds on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parents: Vec<Digest>,
    /// When the step ran.
    pub created: Time,
    pub last_used: Time,
    /// The number of cache hits.
    pub uses: u64,
    /// The size of its layer and blob, or of its cache mount. Filled in by the store.
    pub size_bytes: u64,
}

/// The type of a record, named as in BuildKit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum CacheKind {
    /// The filesystem changes of a step.
    #[serde(rename = "regular")]
    Step,
    /// The mirror of a build context.
    #[serde(rename = "source.local")]
    Source,
    /// A `RUN --mount=type=cache` directory, whose content is mutable.
    #[serde(rename = "exec.cachemount")]
    Mount,
}

impl CacheKind {
    /// Whether the record stands for a mutable directory instead of a layer.
    pub(crate) fn is_directory(self) -> bool {
        self != Self::Step
    }

    /// BuildKit's name for the type.
    pub fn name(self) -> &'static str {
        match self {
            Self::Step => "regular",
            Self::Source => "source.local",
            Self::Mount => "exec.cachemount",
        }
    }
}

/// The descriptor of a compressed layer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CachedBlob {
    pub digest: Digest,
    /// In bytes.
    pub size: u64,
    pub media_type: String,
}

impl From<&Descriptor> for CachedBlob {
    fn from(blob: &Descriptor) -> Self {
        Self {
            digest: blob.digest.clone(),
            size: blob.size,
            media_type: blob.media_type.clone(),
        }
    }
}

impl CacheRecord {
    /// Creates a record without a layer or blob, for the caller to fill in.
    pub fn new(key: Digest, description: impl Into<String>, now: Time) -> Self {
        Self {
            key,
            kind: CacheKind::Step,
            layer: None,
            blob: None,
            description: description.into(),
            parents: Vec::new(),
            created: now,
            last_used: now,
            uses: 0,
            size_bytes: 0,
        }
    }
}

/// A record with its current status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CacheEntry {
    pub record: CacheRecord,
    /// An image uses its layer, so removing the record frees no space.
    pub shared: bool,
    /// A running build uses it.
    pub in_use: bool,
}

/// Selects the records to prune.
#[derive(Debug, Clone, Default)]
pub struct CachePrune {
    /// Also remove records shared with images. Their files are kept.
    pub all: bool,
    /// A record must match all filters.
    pub filters: Vec<CacheFilter>,
    /// Stop once the remaining cache is no larger than this.
    pub keep_bytes: Option<u64>,
}

/// A condition on cache records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CacheFilter {
    /// A prefix of the key, with or without the algorithm.
    Id(String),
    /// A prefix of a parent's key.
    Parent(String),
    /// A substring of the description.
    Description(String),
    /// BuildKit's name for the record type.
    Kind(String),
    /// Unused for at least this long.
    UnusedFor(Duration),
    /// Whether a running build uses it.
    InUse(bool),
    /// Whether an image uses its layer.
    Shared(bool),
    /// Whether it is a cache mount.
    Mutable(bool),
}

/// The result of a prune.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CachePruned {
    pub keys: Vec<Digest>,
    /// Bytes freed now, or once the running builds end.
    pub bytes: u64,
}

/// All records of one store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Records {
    version: u32,
    /// The boot ID at the time of writing.
    boot: String,
    records: BTreeMap<Digest, CacheRecord>,
    /// Keys whose files may not have reached the disk.
    #[serde(rename = "doubtful")]
    unsynced: BTreeSet<Digest>,
}

impl Records {
    pub(crate) fn new(boot: &str) -> Self {
        Self {
            version: VERSION,
            boot: boot.to_owned(),
            records: BTreeMap::new(),
            unsynced: BTreeSet::new(),
        }
    }

    /// Validates records read from disk. After a reboot, unsynced records are dropped.
    pub(crate) fn validate_for_boot(mut self, boot: &str) -> Result<Self> {
        if self.version != VERSION {
            return Err(Error::unsupported(format!(
                "unsupported build cache format {}: this version of orc supports format {VERSION}",
                self.version
            )));
        }
        if self.boot != boot {
            for key in std::mem::take(&mut self.unsynced) {
                self.records.remove(&key);
            }
            boot.clone_into(&mut self.boot);
        }
        Ok(self)
    }

    pub(crate) fn get(&self, key: &Digest) -> Option<&CacheRecord> {
        self.records.get(key)
    }

    /// Whether an identical record exists, ignoring timestamps and the use count.
    pub(crate) fn has(&self, record: &CacheRecord) -> bool {
        self.get(&record.key).is_some_and(|old| {
            let normalized = CacheRecord {
                created: old.created,
                last_used: old.last_used,
                uses: old.uses,
                ..record.clone()
            };
            *old == normalized
        })
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &CacheRecord> {
        self.records.values()
    }

    /// Adds a record, or replaces one that another build added in the meantime, keeping its creation time and
    /// use count.
    pub(crate) fn put(&mut self, mut record: CacheRecord, unsynced: bool) {
        let key = record.key.clone();
        if let Some(old) = self.records.get(&key) {
            record.created = old.created;
            record.uses = old.uses;
        }
        match unsynced {
            true => self.unsynced.insert(key.clone()),
            false => self.unsynced.remove(&key),
        };
        self.records.insert(key, record);
        while self.records.len() > MAX_RECORDS {
            let oldest = self.records.values().min_by_key(|cached| cached.last_used);
            let Some(key) = oldest.map(|cached| cached.key.clone()) else {
                return;
            };
            self.remove(&key);
        }
    }

    /// Records a cache hit.
    pub(crate) fn touch(&mut self, key: &Digest, now: Time) {
        if let Some(record) = self.records.get_mut(key) {
            record.last_used = record.last_used.max(now);
            record.uses += 1;
        }
    }

    pub(crate) fn resize(&mut self, key: &Digest, size_bytes: u64) {
        if let Some(record) = self.records.get_mut(key) {
            record.size_bytes = size_bytes;
        }
    }

    pub(crate) fn remove(&mut self, key: &Digest) -> Option<CacheRecord> {
        self.unsynced.remove(key);
        self.records.remove(key)
    }

    /// The keys whose files may not have reached the disk.
    pub(crate) fn unsynced(&self) -> BTreeSet<Digest> {
        self.unsynced.clone()
    }

    /// Marks these keys as durable. Returns whether anything changed.
    pub(crate) fn mark_synced(&mut self, keys: &BTreeSet<Digest>) -> bool {
        let before = self.unsynced.len();
        self.unsynced.retain(|key| !keys.contains(key));
        self.unsynced.len() != before
    }

    /// The blobs and layers that the records reference.
    pub(crate) fn referenced(&self) -> (HashSet<Digest>, HashSet<Digest>) {
        let blobs = self.all().filter_map(|record| record.blob.as_ref());
        let layers = self.all().filter_map(|record| record.layer.clone());
        (
            blobs.map(|blob| blob.digest.clone()).collect(),
            layers.collect(),
        )
    }
}

impl CacheFilter {
    fn matches(&self, entry: &CacheEntry, now: Time) -> bool {
        let record = &entry.record;
        let has_prefix = |key: &Digest, prefix: &str| {
            key.hex().starts_with(prefix) || key.as_str().starts_with(prefix)
        };
        match self {
            Self::Id(prefix) => has_prefix(&record.key, prefix),
            Self::Parent(prefix) => record.parents.iter().any(|key| has_prefix(key, prefix)),
            Self::Description(part) => record.description.contains(part.as_str()),
            Self::Kind(name) => record.kind.name() == name,
            Self::UnusedFor(age) => now.since(record.last_used) >= *age,
            Self::InUse(wanted) => entry.in_use == *wanted,
            Self::Shared(wanted) => entry.shared == *wanted,
            Self::Mutable(wanted) => record.kind.is_directory() == *wanted,
        }
    }
}

/// Selects the records to prune, least recently used first. Records in use are kept. So are those shared with
/// images unless `all` is set; they never count toward the size.
pub(crate) fn select_for_prune(
    entries: &[CacheEntry],
    prune: &CachePrune,
    now: Time,
) -> Vec<Digest> {
    let mut candidates: Vec<_> = entries
        .iter()
        .filter(|entry| !entry.in_use && (prune.all || !entry.shared))
        .filter(|entry| {
            prune
                .filters
                .iter()
                .all(|filter| filter.matches(entry, now))
        })
        .collect();
    // On a tie, children go before their parents, which were created earlier.
    candidates.sort_by(|a, b| {
        let age = |entry: &CacheEntry| {
            (
                entry.record.last_used,
                std::cmp::Reverse(entry.record.created),
            )
        };
        age(a)
            .cmp(&age(b))
            .then_with(|| a.record.key.cmp(&b.record.key))
    });
    let exclusive_bytes = |entry: &CacheEntry| match entry.shared {
        true => 0,
        false => entry.record.size_bytes,
    };
    let mut total: u64 = entries.iter().map(exclusive_bytes).sum();
    let mut keys = Vec::new();
    for entry in candidates {
        if prune.keep_bytes.is_some_and(|keep| total <= keep) {
            break;
        }
        total -= exclusive_bytes(entry);
        keys.push(entry.record.key.clone());
    }
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> Digest {
        Digest::of(text.as_bytes())
    }

    fn at(secs: i64) -> Time {
        Time::from_secs(secs)
    }

    fn entry(name: &str, used: i64, bytes: u64) -> CacheEntry {
        let mut record = CacheRecord::new(key(name), name, at(used));
        record.size_bytes = bytes;
        CacheEntry {
            record,
            shared: false,
            in_use: false,
        }
    }

    fn names(entries: &[CacheEntry], prune: &CachePrune) -> Vec<String> {
        let name = |key: &Digest| {
            let found = entries
                .iter()
                .find(|entry| entry.record.key == *key)
                .unwrap();
            found.record.description.clone()
        };
        select_for_prune(entries, prune, at(100))
            .iter()
            .map(name)
            .collect()
    }

    #[test]
    fn prunes_least_recently_used_until_under_limit() {
        let entries = [
            entry("new", 30, 5),
            entry("old", 10, 5),
            entry("mid", 20, 5),
        ];
        for (keep, pruned) in [
            (None, &["old", "mid", "new"][..]),
            (Some(15), &[]),
            (Some(14), &["old"]),
            (Some(5), &["old", "mid"]),
            (Some(0), &["old", "mid", "new"]),
        ] {
            let prune = CachePrune {
                keep_bytes: keep,
                ..CachePrune::default()
            };
            assert_eq!(names(&entries, &prune), pruned, "{keep:?}");
        }
    }

    #[test]
    fn keeps_in_use_records_and_ignores_shared_size() {
        let mut entries = [entry("a", 1, 9), entry("b", 2, 9), entry("c", 3, 9)];
        entries[0].in_use = true;
        entries[1].shared = true;
        assert_eq!(names(&entries, &CachePrune::default()), ["c"]);
        let all = CachePrune {
            all: true,
            ..CachePrune::default()
        };
        assert_eq!(names(&entries, &all), ["b", "c"]);
        let limit = CachePrune {
            keep_bytes: Some(18),
            ..CachePrune::default()
        };
        assert!(names(&entries, &limit).is_empty());
    }

    #[test]
    fn filters_select_records() {
        let mut entries = [entry("RUN a", 10, 1), entry("RUN b", 90, 1)];
        entries[1].record.kind = CacheKind::Mount;
        entries[1].record.parents = vec![key("RUN a")];
        let id = key("RUN a").short().to_owned();
        for (filter, pruned) in [
            (CacheFilter::Id(id.clone()), "RUN a"),
            (CacheFilter::Id(format!("sha256:{id}")), "RUN a"),
            (CacheFilter::Parent(id), "RUN b"),
            (CacheFilter::Description("N b".into()), "RUN b"),
            (CacheFilter::Kind("regular".into()), "RUN a"),
            (CacheFilter::Kind("exec.cachemount".into()), "RUN b"),
            (CacheFilter::UnusedFor(Duration::from_secs(50)), "RUN a"),
            (CacheFilter::Mutable(true), "RUN b"),
        ] {
            let prune = CachePrune {
                filters: vec![filter.clone()],
                ..CachePrune::default()
            };
            assert_eq!(names(&entries, &prune), [pruned], "{filter:?}");
        }
        let none = CachePrune {
            filters: vec![CacheFilter::InUse(true)],
            ..CachePrune::default()
        };
        assert!(names(&entries, &none).is_empty());
    }

    #[test]
    fn unsynced_records_are_dropped_after_reboot() {
        let mut records = Records::new("boot 1");
        records.put(CacheRecord::new(key("a"), "a", at(1)), true);
        let synced = records.unsynced();
        records.put(CacheRecord::new(key("b"), "b", at(1)), true);
        assert!(records.mark_synced(&synced));
        assert!(!records.mark_synced(&synced));
        let text = serde_json::to_string(&records).unwrap();
        let read = |boot| {
            let records: Records = serde_json::from_str(&text).unwrap();
            let records = records.validate_for_boot(boot).unwrap();
            records
                .all()
                .map(|record| record.description.clone())
                .collect()
        };
        let (same, other): (Vec<_>, Vec<_>) = (read("boot 1"), read("boot 2"));
        assert_eq!((same.len(), other), (2, vec!["a".to_owned()]));
        let newer = text.replacen("\"version\":1", "\"version\":2", 1);
        let newer: Records = serde_json::from_str(&newer).unwrap();
        assert!(newer.validate_for_boot("boot 1").is_err());
    }

    #[test]
    fn replacing_a_record_keeps_its_usage() {
        let mut records = Records::new("");
        records.put(CacheRecord::new(key("a"), "a", at(1)), false);
        records.touch(&key("a"), at(5));
        records.touch(&key("a"), at(3));
        records.put(CacheRecord::new(key("a"), "again", at(9)), false);
        let record = records.get(&key("a")).unwrap();
        assert_eq!((record.created, record.uses), (at(1), 1 + 1));
        assert_eq!(record.description, "again");
        let mut same = CacheRecord::new(key("a"), "again", at(20));
        assert!(records.has(&same));
        same.layer = Some(key("layer"));
        assert!(!records.has(&same));
        assert!(records.remove(&key("a")).is_some() && records.remove(&key("a")).is_none());
    }
}
