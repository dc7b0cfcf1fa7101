//! Autolock: a manager's member record is encrypted with the cluster's unlock key, which is never stored in
//! plaintext.
//!
//! The record holds the private key of the node's certificate. While it is encrypted, it also holds the
//! store's encryption key, and the store's key file is removed. Each change is one atomic write of the
//! record. A new unlock key comes with new keys for the store, so that no earlier copy opens what is written later.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use orc_base::duty::Duty;
use orc_base::{Context as _, Error, Result};
use orc_store::SecretKey;

use crate::damage::store_key;
use crate::manager::Manager;
use crate::record::Identity;

/// As in Docker Swarm.
const KEY_PREFIX: &str = "SWMKEY-1-";
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(crate) fn format_key(key: &SecretKey) -> String {
    format!("{KEY_PREFIX}{}", STANDARD_NO_PAD.encode(key.0))
}

pub(crate) fn parse_key(text: &str) -> Result<SecretKey> {
    let digits = text.trim().strip_prefix(KEY_PREFIX);
    let bytes = digits.and_then(|digits| STANDARD_NO_PAD.decode(digits).ok());
    let key = bytes.and_then(|bytes| bytes.try_into().ok());
    key.map(SecretKey)
        .ok_or_else(|| Error::invalid("invalid key string"))
}

/// Keeps this manager's record encrypted with the cluster's current key.
pub(crate) async fn sync_unlock_key(manager: Manager, identity: Arc<Identity>) {
    let sync = || async {
        let mut revision = manager.member_cache.revision();
        revision.mark_changed();
        while revision.changed().await.is_ok() {
            apply(&manager, &identity).await?;
        }
        Ok(())
    };
    Duty::new("unlock-key", RETRY_DELAY).retry(sync).await;
}

pub(crate) async fn apply(manager: &Manager, identity: &Identity) -> Result<()> {
    // Otherwise a slow caller could write a key that was replaced meanwhile.
    let _guard = identity.unlock_key_lock.lock().await;
    // Not a local read: a manager that is replaying the raft log would see the state from before autolock was
    // enabled.
    let key = manager.members.cluster().await?.unlock_key;
    if identity.record().join_response.unlock_key == key {
        return Ok(());
    }
    if key.is_none() {
        return identity.update(|record| record.join_response.unlock_key = None);
    }
    let current = store_key(&identity.directory(), &identity.record()).read()?;
    // A failed attempt may have stored its key, whose keyring this one overwrites.
    identity.update(|_| ())?;
    let commit = |next| {
        identity.update(|record| {
            (record.join_response.unlock_key, record.store_key) = (key, Some(next));
        })
    };
    let rotated = manager.store.rotate_keys(&current, commit);
    rotated.context(|| "rotate the keys of the cluster store")
}
