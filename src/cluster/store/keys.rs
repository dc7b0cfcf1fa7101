//! Encryption at rest for the store's files.
//!
//! A keyring holds numbered AES-256-GCM data keys, of which the newest encrypts new data. It is stored next
//! to the data, wrapped by the key-encryption key in the key file, so a copy of the data is useless without
//! that file. This protects backups and lost disks, but not a running host, where both can be read. With
//! autolock there is no key file: the caller supplies the key.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_base::fs::{self, Durability};
use orc_base::{Context as _, Error, Kind, Result, id};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};

/// The bytes that encryption adds: a leading nonce and a trailing tag.
pub(crate) const SEAL_OVERHEAD: usize = NONCE_LEN + 16;
const KEY_BYTES: usize = 32;
/// Enough for a few thousand keys.
const MAX_KEYRING_BYTES: u64 = 1 << 20;

/// An AES-256-GCM key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretKey(pub [u8; KEY_BYTES]);

impl SecretKey {
    pub fn generate() -> Self {
        Self(random_key())
    }

    /// Returns a random nonce, the ciphertext and the tag. `aad` is the associated data.
    pub fn encrypt(&self, aad: &[u8], bytes: &[u8]) -> Result<Vec<u8>> {
        seal(&cipher(&self.0), aad, bytes)
    }

    /// The inverse of [`Self::encrypt`]. Fails with `Invalid` if the key is wrong or the data was modified.
    pub fn decrypt(&self, aad: &[u8], bytes: Vec<u8>) -> Result<Vec<u8>> {
        open(&cipher(&self.0), aad, bytes)
    }
}

impl std::fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SecretKey(..)")
    }
}

/// The source of the key-encryption key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeySource {
    /// A file, which is created along with a new store.
    File(PathBuf),
    /// Held only in memory.
    Memory(SecretKey),
}

impl KeySource {
    /// Loads the key. Fails with `NotFound` if its file is missing.
    pub fn read(&self) -> Result<SecretKey> {
        let path = match self {
            Self::File(path) => path,
            Self::Memory(key) => return Ok(key.clone()),
        };
        let bytes = fs::read_limited(path, KEY_BYTES as u64)?;
        bytes.try_into().map(SecretKey).map_err(|_| {
            Error::invalid(format!(
                "key file {} must be exactly {KEY_BYTES} bytes",
                path.display()
            ))
        })
    }
}

/// The data keys of one member.
pub(crate) struct Keyring(BTreeMap<u32, LessSafeKey>);

/// The on-disk format of the keyring.
#[derive(Serialize, Deserialize)]
struct KeyringFile {
    version: u32,
    keys: BTreeMap<u32, Vec<u8>>,
}

impl Keyring {
    /// Loads the keyring and unwraps it with the key from `source`, or creates both if there is no keyring.
    /// Fails with `NotFound` if only the key file is missing, and `Denied` if the key does not match.
    pub(crate) fn open(keyring_path: &Path, source: &KeySource) -> Result<Self> {
        let opened = match fs::read_json::<KeyringFile>(keyring_path, MAX_KEYRING_BYTES) {
            Ok(file) => Self::unwrap_keys(&file, &cipher(&source.read()?.0)),
            Err(error) if error.kind() == Kind::NotFound => Self::create(keyring_path, source),
            Err(error) => Err(error),
        };
        opened.context(|| format!("open store keyring {}", keyring_path.display()))
    }

    /// A keyring with one random key that is never persisted.
    #[cfg(test)]
    pub(crate) fn ephemeral() -> Self {
        Self::from_key(random_key())
    }

    /// A keyring with only `key`, for backups.
    pub(crate) fn from_key(key: [u8; KEY_BYTES]) -> Self {
        Self(BTreeMap::from([(1, cipher(&key))]))
    }

    fn unwrap_keys(file: &KeyringFile, kek: &LessSafeKey) -> Result<Self> {
        if file.version != 1 {
            return Err(Error::unsupported(format!(
                "unsupported keyring version {}: this orc supports version 1",
                file.version
            )));
        }
        let mut keys = BTreeMap::new();
        for (number, sealed) in &file.keys {
            let key = open(kek, &wrapping_aad(*number), sealed.clone())
                .map_err(|_| Error::denied("the key file does not match the keyring"))?;
            let key = <[u8; KEY_BYTES]>::try_from(key)
                .map_err(|_| Error::invalid(format!("key {number} has an invalid length")))?;
            keys.insert(*number, cipher(&key));
        }
        if keys.is_empty() {
            return Err(Error::invalid("the keyring is empty"));
        }
        Ok(Self(keys))
    }

    fn create(keyring_path: &Path, source: &KeySource) -> Result<Self> {
        if let KeySource::File(path) = source
            && !path.try_exists()?
        {
            fs::write_atomic(path, &random_key(), Durability::Synced)?;
        }
        let kek = cipher(&source.read()?.0);
        let file = KeyringFile {
            version: 1,
            keys: BTreeMap::from([(1, seal(&kek, &wrapping_aad(1), &random_key())?)]),
        };
        fs::write_json(keyring_path, &file, Durability::Synced)?;
        Self::unwrap_keys(&file, &kek)
    }

    /// The ID of the key that encrypts new files.
    pub(crate) fn current_key_id(&self) -> u32 {
        self.0.last_key_value().map_or(0, |(number, _)| *number)
    }

    /// Encrypts `bytes`. Decryption requires the same `aad`.
    pub(crate) fn seal(&self, key: u32, aad: &[u8], bytes: &[u8]) -> Result<Vec<u8>> {
        seal(self.get(key)?, aad, bytes)
    }

    /// The inverse of [`Keyring::seal`]. Fails with `NotFound` for an unknown key and `Invalid` if
    /// authentication fails.
    pub(crate) fn open_sealed(&self, key: u32, aad: &[u8], sealed: Vec<u8>) -> Result<Vec<u8>> {
        open(self.get(key)?, aad, sealed)
    }

    fn get(&self, key: u32) -> Result<&LessSafeKey> {
        let missing = || Error::not_found(format!("key {key} not found in the keyring"));
        self.0.get(&key).ok_or_else(missing)
    }
}

impl std::fmt::Debug for Keyring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keys").finish_non_exhaustive()
    }
}

fn wrapping_aad(number: u32) -> Vec<u8> {
    format!("orc store key {number}").into_bytes()
}

pub(crate) fn random_key() -> [u8; KEY_BYTES] {
    id::random_bytes()
}

fn cipher(key: &[u8; KEY_BYTES]) -> LessSafeKey {
    let key = UnboundKey::new(&AES_256_GCM, key).expect("a 32-byte key is valid for AES-256");
    LessSafeKey::new(key)
}

fn seal(key: &LessSafeKey, aad: &[u8], bytes: &[u8]) -> Result<Vec<u8>> {
    let nonce: [u8; NONCE_LEN] = id::random_bytes();
    let mut sealed = Vec::with_capacity(bytes.len() + SEAL_OVERHEAD);
    sealed.extend_from_slice(&nonce);
    sealed.extend_from_slice(bytes);
    let tag = key
        .seal_in_place_separate_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(aad),
            &mut sealed[NONCE_LEN..],
        )
        .map_err(|_| Error::exhausted("data is too large to encrypt"))?;
    sealed.extend_from_slice(tag.as_ref());
    Ok(sealed)
}

fn open(key: &LessSafeKey, aad: &[u8], mut sealed: Vec<u8>) -> Result<Vec<u8>> {
    let failed = || Error::invalid("decryption failed");
    let (nonce, rest) = sealed
        .split_first_chunk_mut::<NONCE_LEN>()
        .ok_or_else(failed)?;
    let nonce = Nonce::assume_unique_for_key(*nonce);
    let length = key
        .open_in_place(nonce, Aad::from(aad), rest)
        .map_err(|_| failed())?
        .len();
    sealed.drain(..NONCE_LEN);
    sealed.truncate(length);
    Ok(sealed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keyring_opens_only_with_its_key_file() {
        use std::os::unix::fs::PermissionsExt as _;
        let temp_dir = tempfile::tempdir().unwrap();
        let (keyring_path, key_file) = (temp_dir.path().join("keys"), temp_dir.path().join("key"));
        let source = KeySource::File(key_file.clone());
        let keys = Keyring::open(&keyring_path, &source).unwrap();
        let sealed = keys
            .seal(keys.current_key_id(), b"about", b"planted")
            .unwrap();
        for path in [&keyring_path, &key_file] {
            let mode = std::fs::metadata(path).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
        }

        let reopened = Keyring::open(&keyring_path, &source).unwrap();
        let opened = reopened.open_sealed(1, b"about", sealed.clone()).unwrap();
        assert_eq!(opened, b"planted");
        let unknown = reopened.open_sealed(2, b"about", sealed.clone());
        assert_eq!(unknown.unwrap_err().kind(), Kind::NotFound);
        let other = reopened.open_sealed(1, b"other", sealed.clone());
        assert_eq!(other.unwrap_err().kind(), Kind::Invalid);
        for at in 0..sealed.len() {
            let mut bad = sealed.clone();
            bad[at] ^= 1;
            assert!(
                reopened.open_sealed(1, b"about", bad).is_err(),
                "corruption of byte {at} was not detected"
            );
            assert!(
                reopened
                    .open_sealed(1, b"about", sealed[..at].to_vec())
                    .is_err()
            );
        }

        std::fs::write(&key_file, [7; 32]).unwrap();
        assert_eq!(
            Keyring::open(&keyring_path, &source).unwrap_err().kind(),
            Kind::Denied
        );
        std::fs::remove_file(&key_file).unwrap();
        assert_eq!(
            Keyring::open(&keyring_path, &source).unwrap_err().kind(),
            Kind::NotFound
        );
    }
}
