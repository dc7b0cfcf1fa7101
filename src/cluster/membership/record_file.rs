//! Reads and writes the member record file, as plain JSON or encrypted with the unlock key.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orc_base::format::Format;
use orc_base::fs::Durability;
use orc_base::{Error, Result};
use orc_store::SecretKey;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// This version also covers the membership records in the cluster store, which is opened after this file.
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

/// Format 2.
#[derive(Serialize, Deserialize)]
struct Encrypted {
    /// The record's JSON, encrypted with AES-256-GCM and Base64-encoded.
    encrypted: Option<String>,
}

/// Docker's error for a request to a locked manager.
pub(crate) fn locked_error() -> Error {
    Error::unavailable(
        "Swarm is encrypted and needs to be unlocked before it can be used. Please use \"orc swarm unlock\" to unlock it.",
    )
}

/// Whether the record at `path` needs the unlock key.
pub(crate) fn is_locked(path: &Path) -> Result<bool> {
    let file: Option<Encrypted> = ENCRYPTED.read(path, MAX_BYTES)?;
    Ok(file.is_some_and(|file| file.encrypted.is_some()))
}

/// The record at `path`, if there is one. `Denied` if it is encrypted with another key.
pub(crate) fn read<T: DeserializeOwned>(path: &Path, key: Option<&SecretKey>) -> Result<Option<T>> {
    let file: Option<Encrypted> = ENCRYPTED.read(path, MAX_BYTES)?;
    let Some(text) = file.and_then(|file| file.encrypted) else {
        return PLAIN.read(path, MAX_BYTES);
    };
    let bytes = STANDARD
        .decode(text)
        .map_err(|_| Error::internal(format!("{} is corrupt", path.display())))?;
    let json = (key
        .ok_or_else(locked_error)?
        .decrypt(ASSOCIATED_DATA, bytes))
    .map_err(|_| Error::denied("swarm could not be unlocked: invalid key provided"))?;
    Ok(Some(serde_json::from_slice(&json)?))
}

pub(crate) fn write(path: &Path, record: &impl Serialize, key: Option<&SecretKey>) -> Result<()> {
    let Some(key) = key else {
        return PLAIN.write(path, record, Durability::Synced);
    };
    let bytes = key.encrypt(ASSOCIATED_DATA, &serde_json::to_vec(record)?)?;
    let encrypted = Some(STANDARD.encode(bytes));
    ENCRYPTED.write(path, &Encrypted { encrypted }, Durability::Synced)
}
