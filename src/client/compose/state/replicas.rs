//! Anonymous volumes that pass from a container or task to its successor on the other target.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The anonymous volumes of one container or task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// Its container number or slot.
    pub number: u64,
    /// Node ID.
    pub node: String,
    /// The volumes' names by mount point.
    pub volumes: BTreeMap<String, String>,
}

impl Replica {
    pub fn has_volume(&self, volume: &str) -> bool {
        self.volumes.values().any(|own| own == volume)
    }
}

/// Replicas by `PROJECT_SERVICE`, in order of their numbers.
pub type Replicas = BTreeMap<String, Vec<Replica>>;

/// Adds `newer` to `all`. A replica replaces those with its number or with one of its volumes.
pub fn merge(all: &mut Replicas, newer: impl IntoIterator<Item = (String, Replica)>) {
    for (service, new) in newer {
        let replicas = all.entry(service).or_default();
        if new.volumes.is_empty() {
            continue;
        }
        replicas.retain(|old| {
            old.number != new.number && !old.volumes.values().any(|name| new.has_volume(name))
        });
        replicas.push(new);
        replicas.sort_by_key(|replica| replica.number);
    }
}
