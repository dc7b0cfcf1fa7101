//! This node's WireGuard keys. They are in the run root, so they survive a daemon restart but not a reboot.
//!
//! The overlay uses the key that the cluster has published for this node. A new key therefore takes effect only when
//! the other nodes can learn it, and a rotation that is interrupted changes nothing.

use std::path::PathBuf;
use std::time::Duration;

use orc_base::format::Format;
use orc_base::fs::{self, Durability};
use orc_base::{Result, Time};
use orc_host::network::cluster::PublicKey;
use orc_net::cluster::wireguard::PrivateKey;
use serde::{Deserialize, Serialize};

const FORMAT: Format = Format {
    name: "WireGuard keys",
    version: 1,
};
const MAX_BYTES: u64 = 1 << 16;
/// Enough for the key in use to survive the rapid steps of a root CA rotation.
const MAX_KEYS: usize = 4;

/// The path of the key file.
pub(crate) struct OverlayKeys(pub(crate) PathBuf);

#[derive(Default, Serialize, Deserialize)]
struct Keys {
    /// Newest first.
    keys: Vec<Key>,
}

#[derive(Serialize, Deserialize)]
struct Key {
    private: PrivateKey,
    created: Time,
    generation: String,
}

impl OverlayKeys {
    /// Returns the key to publish. Generates a new one if the newest belongs to another generation or is
    /// older than `max_age`.
    pub(crate) fn current_or_rotate(
        &self,
        generation: &str,
        max_age: Duration,
        now: Time,
    ) -> Result<PublicKey> {
        let mut keys = self.read()?;
        let is_current = |key: &Key| {
            key.generation == generation
                && now.since(key.created) < max_age
                && !key.created.is_far_ahead_of(now)
        };
        if let Some(key) = keys.first().filter(|key| is_current(key)) {
            return Ok(key.private.public());
        }
        let key = Key {
            private: PrivateKey::generate(),
            created: now,
            generation: generation.to_owned(),
        };
        let public = key.private.public();
        keys.insert(0, key);
        keys.truncate(MAX_KEYS);
        FORMAT.write(&self.0, &Keys { keys }, Durability::Process)?;
        Ok(public)
    }

    /// The private half of a published key. After a reboot there is none until the new key is published.
    pub(crate) fn private_key(&self, published: Option<PublicKey>) -> Result<Option<PrivateKey>> {
        let mut keys = self.read()?.into_iter().map(|key| key.private);
        Ok(keys.find(|key| Some(key.public()) == published))
    }

    pub(crate) fn remove(&self) -> Result<()> {
        fs::remove_file(&self.0)
    }

    fn read(&self) -> Result<Vec<Key>> {
        let keys: Option<Keys> = FORMAT.read(&self.0, MAX_BYTES)?;
        Ok(keys.unwrap_or_default().keys)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    #[test]
    fn rotates_by_age_and_generation_and_keeps_the_published_key() {
        let directory = tempfile::tempdir().unwrap();
        let keys = OverlayKeys(directory.path().join("wireguard.json"));
        let newest = |generation, age| {
            keys.current_or_rotate(generation, DAY, Time::EPOCH.plus(age))
                .unwrap()
        };
        let first = newest("a", Duration::ZERO);
        assert_eq!(newest("a", DAY / 2), first);
        let second = newest("a", DAY);
        assert_ne!(second, first);
        assert_ne!(newest("b", DAY), second);
        assert_eq!(
            keys.private_key(Some(first)).unwrap().unwrap().public(),
            first
        );
        assert_eq!(keys.private_key(Some(PublicKey([9; 32]))).unwrap(), None);
        assert_eq!(
            keys.0.metadata().unwrap().permissions().mode() & 0o777,
            0o600
        );
    }

    /// The fixture has Alice's key of RFC 7748, section 6.1.
    #[test]
    fn reads_format_1() {
        crate::fixtures::assert_round_trip::<Keys>("records/wireguard.json");
        let fixture = "/../../../tests/fixtures/wireguard-1/wireguard.json";
        let keys = OverlayKeys(format!("{}{fixture}", env!("CARGO_MANIFEST_DIR")).into());
        let alice = "hSDwCYkwp1R0i33ctD73Wg2/Og0mOBr066SpjqqbTmo="
            .parse()
            .unwrap();
        assert!(keys.private_key(Some(alice)).unwrap().is_some());
    }
}
