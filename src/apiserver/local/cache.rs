//! Objects as they were read last. Whoever lists, follows or checks rights reads the same ones again and again, and
//! parsing them would be most of a busy manager's work.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use orc_base::Result;
use orc_store::{Entry, Key, Revision};

use crate::local::keys;
use orc_kube::Object;
use orc_kube::kind::ObjectKind;

/// How much JSON the objects of one generation were, at most: in memory they take some ten times as much.
const MOST_BYTES: usize = 2 << 20;

/// An object is of a kind, as which it is shown, and of a version, which never changes.
type Which = (&'static str, Key, Revision);

fn which(kind: &ObjectKind, entry: &Entry) -> Which {
    (kind.group, entry.key.clone(), entry.modified)
}

/// Two generations: what the older one has and is asked for moves to the younger, and when that is full the older one
/// is forgotten.
#[derive(Debug, Default)]
pub(crate) struct Decoded(Mutex<Generations>);

#[derive(Debug, Default)]
struct Generations {
    young: HashMap<Which, Object>,
    old: HashMap<Which, Object>,
    young_bytes: usize,
}

impl Decoded {
    /// The object of an entry, as this kind shows it.
    pub(crate) fn of(&self, kind: &ObjectKind, entry: &Entry) -> Result<Object> {
        let which = which(kind, entry);
        if let Some(object) = self.lock().find(&which, entry.value.len()) {
            return Ok(object);
        }
        let object = keys::decode(kind, entry)?;
        self.lock().add(which, object.clone(), entry.value.len());
        Ok(object)
    }

    /// The same for one of many: it is not kept, as a long list would drive out all others.
    pub(crate) fn of_many(&self, kind: &ObjectKind, entry: &Entry) -> Result<Object> {
        let found = self.lock().find(&which(kind, entry), entry.value.len());
        found.map_or_else(|| keys::decode(kind, entry), Ok)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Generations> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Generations {
    fn find(&mut self, which: &Which, bytes: usize) -> Option<Object> {
        if let Some(object) = self.young.get(which) {
            return Some(object.clone());
        }
        let object = self.old.remove(which)?;
        self.add(which.clone(), object.clone(), bytes);
        Some(object)
    }

    fn add(&mut self, which: Which, object: Object, bytes: usize) {
        if self.young_bytes + bytes > MOST_BYTES {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        if self.young.insert(which, object).is_none() {
            self.young_bytes += bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orc_kube::kinds::CONFIG_MAP;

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
    fn each_version_is_read_once_and_little_is_kept() {
        let decoded = Decoded::default();
        let of = |entry: &Entry| decoded.of(&CONFIG_MAP, entry).unwrap();
        let first = entry("one", 5, 10);
        assert_eq!(of(&first), keys::decode(&CONFIG_MAP, &first).unwrap());
        assert_eq!(of(&entry("one", 6, 20)).resource_version(), "6");
        assert_eq!(of(&first).resource_version(), "5");
        for number in 0..20 {
            of(&entry(&format!("large-{number}"), 7, MOST_BYTES / 4));
            of(&first);
        }
        let kept = decoded.lock();
        assert!(kept.young.len() + kept.old.len() < 12);
    }
}
