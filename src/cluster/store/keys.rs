//! Encryption at rest for the store's files.
//!
//! A keyring holds numbered AES-256-GCM data keys, of which the newest encrypts new data. It is stored next
//! to the data, wrapped by the key-encryption key in the key file, so a copy of the data is useless without
//! that file. This protects backups and lost disks, but not a running host, where both can be read. With
//! autolock there is no key file: the caller supplies the key.
//!
//! A rotation replaces both kinds of key. It stages the next keyring, lets the caller store its key, and then renames
//! it, so after a crash one of the two keyrings matches whichever key the caller has.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_base::fs::{self, Durability};
use orc_base::{Context as _, Error, Result, id};
use parking_lot::RwLock;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};

/// The bytes that encryption adds: a leading nonce and a trailing tag.
pub(crate) const SEAL_OVERHEAD: usize = NONCE_LEN + 16;
const KEY_BYTES: usize = 32;
/// Old data keys are kept, because files may still use them. A full keyring keeps its last one in use.
const MAX_KEYS: usize = 4000;
/// A key takes at most 250 bytes.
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
pub(crate) struct Keyring(RwLock<BTreeMap<u32, Arc<LessSafeKey>>>);

/// The on-disk format of the keyring.
#[derive(Serialize, Deserialize)]
struct KeyringFile {
    version: u32,
    keys: BTreeMap<u32, Vec<u8>>,
}

/// The contents of a [`KeyringFile`].
type DataKeys = BTreeMap<u32, [u8; KEY_BYTES]>;

impl Keyring {
    /// Loads the keyring and unwraps it with the key from `source`, or creates both if there is no keyring.
    /// Fails with `NotFound` if only the key file is missing, and `Denied` if the key does not match.
    pub(crate) fn open(keyring_path: &Path, source: &KeySource) -> Result<Self> {
        let keys = || {
            if !keyring_path.try_exists()? {
                return create(keyring_path, source);
            }
            let kek = source.read()?;
            read_keys(keyring_path, &kek)
                .or_else(|error| read_keys(&staged_path(keyring_path), &kek).map_err(|_| error))
        };
        let keys = keys().context(|| format!("open store keyring {}", keyring_path.display()))?;
        Ok(Self(ciphers(&keys).into()))
    }

    /// A keyring with one random key that is never persisted.
    #[cfg(test)]
    pub(crate) fn ephemeral() -> Self {
        Self::from_key(random_key())
    }

    /// A keyring with only `key`, for backups.
    pub(crate) fn from_key(key: [u8; KEY_BYTES]) -> Self {
        Self(ciphers(&[(1, key)].into()).into())
    }

    /// See [`RaftStore::rotate_keys`](crate::RaftStore::rotate_keys).
    pub(crate) fn rotate(
        &self,
        keyring_path: &Path,
        current: &SecretKey,
        commit: impl FnOnce(SecretKey) -> Result<()>,
    ) -> Result<()> {
        finish_rotation(keyring_path, current)?;
        let mut keys = read_keys(keyring_path, current)?;
        if keys.len() < MAX_KEYS {
            keys.insert(self.current_key_id() + 1, random_key());
        }
        let kek = SecretKey::generate();
        write_keys(&staged_path(keyring_path), &keys, &kek)?;
        commit(kek.clone())?;
        *self.0.write() = ciphers(&keys);
        finish_rotation(keyring_path, &kek)
    }

    /// The ID of the key that encrypts new data.
    pub(crate) fn current_key_id(&self) -> u32 {
        let keys = self.0.read();
        keys.last_key_value().map_or(0, |(number, _)| *number)
    }

    /// Encrypts `bytes`. Decryption requires the same `aad`.
    pub(crate) fn seal(&self, key: u32, aad: &[u8], bytes: &[u8]) -> Result<Vec<u8>> {
        seal(&*self.get(key)?, aad, bytes)
    }

    /// The inverse of [`Keyring::seal`]. Fails with `NotFound` for an unknown key and `Invalid` if
    /// authentication fails.
    pub(crate) fn open_sealed(&self, key: u32, aad: &[u8], sealed: Vec<u8>) -> Result<Vec<u8>> {
        open(&*self.get(key)?, aad, sealed)
    }

    fn get(&self, key: u32) -> Result<Arc<LessSafeKey>> {
        let missing = || Error::not_found(format!("key {key} not found in the keyring"));
        self.0.read().get(&key).cloned().ok_or_else(missing)
    }
}

/// Where the next keyring waits until its key-encryption key is stored.
fn staged_path(keyring_path: &Path) -> PathBuf {
    keyring_path.with_extension("new")
}

/// Replaces the keyring with the staged one, if that belongs to `kek`.
pub(crate) fn finish_rotation(keyring_path: &Path, kek: &SecretKey) -> Result<()> {
    let staged = staged_path(keyring_path);
    if read_keys(&staged, kek).is_ok() {
        std::fs::rename(&staged, keyring_path)
            .context(|| format!("replace store keyring {}", keyring_path.display()))?;
        fs::sync_directory(&keyring_path.with_file_name("."))?;
    }
    Ok(())
}

fn create(keyring_path: &Path, source: &KeySource) -> Result<DataKeys> {
    if let KeySource::File(path) = source
        && !path.try_exists()?
    {
        fs::write_atomic(path, &random_key(), Durability::Synced)?;
    }
    let keys = DataKeys::from([(1, random_key())]);
    write_keys(keyring_path, &keys, &source.read()?)?;
    Ok(keys)
}

fn read_keys(path: &Path, kek: &SecretKey) -> Result<DataKeys> {
    let file: KeyringFile = fs::read_json(path, MAX_KEYRING_BYTES)?;
    if file.version != 1 {
        return Err(Error::unsupported(format!(
            "unsupported keyring version {}: this orc supports version 1",
            file.version
        )));
    }
    let mut keys = DataKeys::new();
    for (number, sealed) in file.keys {
        let key = kek
            .decrypt(&wrapping_aad(number), sealed)
            .map_err(|_| Error::denied("the key file does not match the keyring"))?;
        let key = <[u8; KEY_BYTES]>::try_from(key)
            .map_err(|_| Error::invalid(format!("key {number} has an invalid length")))?;
        keys.insert(number, key);
    }
    if keys.is_empty() {
        return Err(Error::invalid("the keyring is empty"));
    }
    Ok(keys)
}

fn write_keys(path: &Path, keys: &DataKeys, kek: &SecretKey) -> Result<()> {
    let mut file = KeyringFile {
        version: 1,
        keys: BTreeMap::new(),
    };
    for (&number, key) in keys {
        let sealed = kek.encrypt(&wrapping_aad(number), key)?;
        file.keys.insert(number, sealed);
    }
    fs::write_json(path, &file, Durability::Synced)
}

fn ciphers(keys: &DataKeys) -> BTreeMap<u32, Arc<LessSafeKey>> {
    keys.iter()
        .map(|(number, key)| (*number, Arc::new(cipher(key))))
        .collect()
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
    use orc_base::Kind;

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

    #[test]
    fn a_rotation_locks_out_the_old_key_and_survives_a_crash_at_each_step() {
        let temp_dir = tempfile::tempdir().unwrap();
        let path = temp_dir.path().join("keys");
        let reopen = |kek: &SecretKey| Keyring::open(&path, &KeySource::Memory(kek.clone()));
        let mut kek = SecretKey::generate();
        let (first_kek, stolen) = (kek.clone(), reopen(&kek).unwrap());
        let (mut keys, mut written) = (reopen(&kek).unwrap(), Vec::new());
        for (is_stored, crashes, expected_id) in [
            (false, true, 1),
            (true, true, 2),
            (false, true, 2),
            (true, true, 3),
            (true, false, 4),
        ] {
            let result = keys.rotate(&path, &kek.clone(), |next| {
                if is_stored {
                    kek = next;
                }
                Error::all(crashes.then(|| Error::internal("crash")))
            });
            assert_eq!(result.is_err(), crashes);
            if crashes {
                keys = reopen(&kek).unwrap();
            }
            let id = keys.current_key_id();
            assert_eq!(id, expected_id);
            written.push((id, keys.seal(id, b"", b"planted").unwrap()));
            for (id, sealed) in &written {
                let opened = reopen(&kek).unwrap().open_sealed(*id, b"", sealed.clone());
                assert_eq!(opened.unwrap(), b"planted");
                assert_eq!(stolen.open_sealed(1, b"", sealed.clone()).is_ok(), *id == 1);
            }
        }
        assert_eq!(reopen(&first_kek).unwrap_err().kind(), Kind::Denied);
        assert!(!staged_path(&path).exists());
    }

    #[test]
    fn a_full_keyring_still_gets_a_new_key_encryption_key() {
        let temp_dir = tempfile::tempdir().unwrap();
        let (path, old) = (temp_dir.path().join("keys"), SecretKey::generate());
        let full = DataKeys::from_iter((1..).take(MAX_KEYS).map(|id| (id, random_key())));
        write_keys(&path, &full, &old).unwrap();
        let keys = Keyring::open(&path, &KeySource::Memory(old.clone())).unwrap();
        let mut new = old.clone();
        keys.rotate(&path, &old, |next| {
            new = next;
            Ok(())
        })
        .unwrap();
        assert_eq!(read_keys(&path, &new).unwrap(), full);
        assert_eq!(read_keys(&path, &old).unwrap_err().kind(), Kind::Denied);
    }
}
