//! A cache of decoded objects. Lists, watches and authorization read the same objects repeatedly, and parsing
//! them would dominate a busy manager's CPU time.

use std::collections::HashMap;

use orc_base::Result;
use orc_store::{Entry, Key, Revision};
use parking_lot::Mutex;

use crate::local::keys;
use orc_kube::Object;
use orc_kube::kind::ObjectKind;

/// The maximum JSON size of one generation's objects. Decoded, they take about ten times as much memory.
const MAX_GENERATION_BYTES: usize = 2 << 20;

/// The API group and version that the object is served in, its store key and its revision. The value for such
/// a key never changes.
type CacheKey = (&'static str, &'static str, Key, Revision);

fn cache_key(kind: &ObjectKind, entry: &Entry) -> CacheKey {
    (kind.group, kind.version, entry.key.clone(), entry.modified)
}

/// A two-generation cache. A hit in the old generation is promoted to the young one; when that is full, the
/// old one is dropped.
#[derive(Debug, Default)]
pub(crate) struct DecodeCache(Mutex<Generations>);

#[derive(Debug, Default)]
struct Generations {
    young: HashMap<CacheKey, Object>,
    old: HashMap<CacheKey, Object>,
    young_bytes: usize,
}

impl DecodeCache {
    /// Decodes an entry as `kind`, and caches the result.
    pub(crate) fn decode(&self, kind: &ObjectKind, entry: &Entry) -> Result<Object> {
        let key = cache_key(kind, entry);
        if let Some(object) = self.0.lock().find(&key, entry.value.len()) {
            return Ok(object);
        }
        let object = keys::decode(kind, entry)?;
        self.0.lock().add(key, object.clone(), entry.value.len());
        Ok(object)
    }

    /// Like `decode`, but a miss is not cached, because a long list would evict everything else.
    pub(crate) fn decode_without_caching(
        &self,
        kind: &ObjectKind,
        entry: &Entry,
    ) -> Result<Object> {
        let found = self
            .0
            .lock()
            .find(&cache_key(kind, entry), entry.value.len());
        found.map_or_else(|| keys::decode(kind, entry), Ok)
    }
}

impl Generations {
    fn find(&mut self, key: &CacheKey, bytes: usize) -> Option<Object> {
        if let Some(object) = self.young.get(key) {
            return Some(object.clone());
        }
        let object = self.old.remove(key)?;
        self.add(key.clone(), object.clone(), bytes);
        Some(object)
    }

    fn add(&mut self, key: CacheKey, object: Object, bytes: usize) {
        if self.young_bytes + bytes > MAX_GENERATION_BYTES {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        if self.young.insert(key, object).is_none() {
            self.young_bytes += bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orc_kube::kinds::{AUTOSCALER, CONFIG_MAP, by_kind};

    fn entry(name: &str, revision: u64, bytes: usize) -> Entry {
        let mut object = Object::new("v1", "ConfigMap", "a", name);
        object.set(&["data"], serde_json::json!({ "x": "y".repeat(bytes) }));
        Entry {
            key: keys::key(&CONFIG_MAP, "a", name).unwrap(),
            value: keys::encode(&CONFIG_MAP, &object),
            created: Revision(1),
            modified: Revision(revision),
        }
    }

    #[test]
    fn caches_per_revision_and_stays_bounded() {
        let cache = DecodeCache::default();
        let decode = |entry: &Entry| cache.decode(&CONFIG_MAP, entry).unwrap();
        let first = entry("one", 5, 10);
        assert_eq!(decode(&first), keys::decode(&CONFIG_MAP, &first).unwrap());
        assert_eq!(decode(&entry("one", 6, 20)).resource_version(), "6");
        assert_eq!(decode(&first).resource_version(), "5");
        for number in 0..20 {
            decode(&entry(
                &format!("large-{number}"),
                7,
                MAX_GENERATION_BYTES / 4,
            ));
            decode(&first);
        }
        let generations = cache.0.lock();
        assert!(generations.young.len() + generations.old.len() < 12);
    }

    #[test]
    fn caches_each_api_version_separately() {
        let object = Object::new("autoscaling/v2", AUTOSCALER.kind, "a", "web");
        let entry = Entry {
            key: keys::key(&AUTOSCALER, "a", "web").unwrap(),
            value: keys::encode(&AUTOSCALER, &object),
            created: Revision(1),
            modified: Revision(1),
        };
        let cache = DecodeCache::default();
        for version in ["autoscaling/v2", "autoscaling/v1", "autoscaling/v2"] {
            let kind = by_kind(version, AUTOSCALER.kind).unwrap();
            assert_eq!(cache.decode(kind, &entry).unwrap().api_version(), version);
        }
    }
}
