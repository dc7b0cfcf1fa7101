//! Creates a repository's master key, or finds it with a password.

use std::collections::VecDeque;

use parking_lot::Mutex;
use rustic_core::repofile::MasterKey;
use rustic_core::{
    ConfigOptions, Credentials, FileType, Id, KeyOptions, ReadBackend, Repository, RusticResult,
    WriteBackend,
};
use sha2::{Digest, Sha256};

use crate::restic::backend::Backend;

/// As in restic. By default, `rustic_core` lets packs grow with the repository, and its memory with them.
const PACK_SIZE: &str = "16MiB";
const MAX_CACHED_KEYS: usize = 64;

/// scrypt takes half a second and 128 MiB. Its results are kept by a digest of the key file and the password.
static DERIVED: Mutex<VecDeque<([u8; 32], MasterKey)>> = Mutex::new(VecDeque::new());

pub(super) fn init(
    closed: &Repository<()>,
    backend: &Backend,
    password: &str,
) -> RusticResult<MasterKey> {
    let mut config = ConfigOptions::default();
    (config.set_datapack_size, config.set_datapack_growfactor) = (PACK_SIZE.parse().ok(), Some(0));
    closed.clone().init(
        &Credentials::password(password),
        &KeyOptions::default(),
        &config,
    )?;
    unlock(closed, backend, password, true)
}

/// Tries the keys one by one. An interrupted [`init`] can leave one that has the right password but does not decrypt
/// the config, and both `rustic_core` and restic stop at such a key. The first backup removes it.
pub(super) fn unlock(
    closed: &Repository<()>,
    backend: &Backend,
    password: &str,
    may_write: bool,
) -> RusticResult<MasterKey> {
    let (mut found, mut stale) = (None, Vec::new());
    for id in backend.list(FileType::Key)? {
        let tried = try_key(closed, backend, password, id);
        stale.extend(
            tried
                .as_ref()
                .is_err_and(|error| !error.is_incorrect_password())
                .then_some(id),
        );
        found = found.filter(Result::is_ok).or(Some(tried));
    }
    let key = found.unwrap_or_else(|| {
        backend.record(Err(orc_base::Error::not_found("the repository has no key")))
    })?;
    if may_write && !stale.is_empty() && backend.list(FileType::Snapshot)?.is_empty() {
        stale
            .iter()
            .try_for_each(|id| backend.remove(FileType::Key, id, false))?;
    }
    Ok(key)
}

fn try_key(
    closed: &Repository<()>,
    backend: &Backend,
    password: &str,
    id: Id,
) -> RusticResult<MasterKey> {
    // The file is read each time, so that no backup is made that the password could not open.
    let digest: [u8; 32] =
        Sha256::new_with_prefix(Sha256::digest(backend.read_full(FileType::Key, &id)?))
            .chain_update(password)
            .finalize()
            .into();
    if let Some((_, key)) = DERIVED.lock().iter().find(|(known, _)| *known == digest) {
        return Ok(key.clone());
    }
    let key = backend
        .with_only_key(id, || closed.clone().open(&Credentials::password(password)))?
        .key();
    let mut derived = DERIVED.lock();
    derived.push_front((digest, key.clone()));
    derived.truncate(MAX_CACHED_KEYS);
    Ok(key)
}
