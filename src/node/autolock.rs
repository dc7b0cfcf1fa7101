//! Autolock: a manager's record is encrypted with the cluster's unlock key, which is on no disk in the clear.
//!
//! The record has the private key of the node's certificate. While it is encrypted it also has the key of the
//! store, whose own file is removed. Each change is one atomic write of the record.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use orc_base::format::Format;
use orc_base::fs::{self, Durability};
use orc_base::{Error, Result};
use orc_store::{KeySource, SecretKey};
use serde::{Deserialize, Serialize};

use crate::manager::Manager;
use crate::record::{Identity, Record};

/// It also stands for the membership records in the cluster's store, which is opened after this file.
const PLAIN: Format = Format {
    name: "cluster member",
    version: 1,
};
const ENCRYPTED: Format = Format {
    version: 2,
    ..PLAIN
};
const MAX_BYTES: u64 = 1 << 20;
const ASSOCIATED_DATA: &[u8] = b"orc cluster member";
/// As in Docker Swarm.
const KEY_PREFIX: &str = "SWMKEY-1-";
const RETRY: Duration = Duration::from_secs(1);

/// Format 2.
#[derive(Serialize, Deserialize)]
struct Encrypted {
    /// The record's JSON under AES-256-GCM, in Base64.
    encrypted: Option<String>,
}

/// Docker's error for a request to a locked manager.
pub(crate) fn locked() -> Error {
    Error::unavailable(
        "Swarm is encrypted and needs to be unlocked before it can be used. Please use \"orc swarm unlock\" to unlock it.",
    )
}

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

/// Whether the record at `path` needs the unlock key.
pub(crate) fn is_locked(path: &Path) -> Result<bool> {
    let file: Option<Encrypted> = ENCRYPTED.read(path, MAX_BYTES)?;
    Ok(file.is_some_and(|file| file.encrypted.is_some()))
}

/// The record at `path`, if there is one. `Denied` if it is encrypted with another key.
pub(crate) fn read(path: &Path, key: Option<&SecretKey>) -> Result<Option<Record>> {
    let file: Option<Encrypted> = ENCRYPTED.read(path, MAX_BYTES)?;
    let Some(text) = file.and_then(|file| file.encrypted) else {
        return PLAIN.read(path, MAX_BYTES);
    };
    let bytes = STANDARD
        .decode(text)
        .map_err(|_| Error::internal(format!("{} is corrupt", path.display())))?;
    let json = (key.ok_or_else(locked)?.decrypt(ASSOCIATED_DATA, bytes))
        .map_err(|_| Error::denied("swarm could not be unlocked: invalid key provided"))?;
    Ok(Some(serde_json::from_slice(&json)?))
}

/// Writes the record, encrypted if it has an unlock key, and moves the store's key into or out of it.
pub(crate) fn write(path: &Path, record: &mut Record) -> Result<()> {
    let key_file = path.with_file_name("store.key");
    let Some(unlock_key) = record.welcome.unlock_key.clone() else {
        if let Some(key) = record.store_key.take() {
            fs::write_atomic(&key_file, &key.0, Durability::Synced)?;
        }
        return PLAIN.write(path, record, Durability::Synced);
    };
    if record.store_key.is_none() {
        let kept = key_file
            .try_exists()?
            .then(|| KeySource::File(key_file.clone()).read());
        record.store_key = Some(kept.transpose()?.unwrap_or_else(SecretKey::generate));
    }
    let bytes = unlock_key.encrypt(ASSOCIATED_DATA, &serde_json::to_vec(record)?)?;
    let encrypted = Some(STANDARD.encode(bytes));
    ENCRYPTED.write(path, &Encrypted { encrypted }, Durability::Synced)?;
    if key_file.try_exists()? {
        fs::remove_file(&key_file)?;
        // Otherwise a power failure could bring the file back.
        std::fs::File::open(path.with_file_name("."))?.sync_all()?;
    }
    Ok(())
}

/// Keeps this manager's record encrypted with the cluster's current key.
pub(crate) async fn follow(manager: Manager, identity: Arc<Identity>) {
    let mut revision = manager.known.revision();
    loop {
        revision.mark_unchanged();
        if let Err(error) = apply(&manager, &identity).await {
            tracing::debug!(%error, "apply the cluster's unlock key");
            tokio::time::sleep(RETRY).await;
        } else if revision.changed().await.is_err() {
            return;
        }
    }
}

pub(crate) async fn apply(manager: &Manager, identity: &Identity) -> Result<()> {
    // Otherwise a slow caller could write a key that was replaced meanwhile.
    let _turn = identity.unlock_key_turn.lock().await;
    // Not a local read: a manager that replays the log would see the time before autolock.
    let key = manager.members.cluster().await?.unlock_key;
    if identity.record().welcome.unlock_key == key {
        return Ok(());
    }
    identity.update(|record| record.welcome.unlock_key = key)
}
