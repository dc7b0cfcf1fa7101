//! Connects `rustic_core` to a [`Store`].
//!
//! `rustic_core` skips a file that it cannot read or store, and still saves the snapshot. The backend therefore
//! remembers the first failure, and refuses to write a snapshot after it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use orc_base::clock::SystemClock;
use orc_base::failpoint::failpoint;
use orc_base::{Clock, Context, Error, Kind, Result, Time};
use orc_host::backup::{Location, Repository};
use parking_lot::Mutex;
use rustic_core::{
    BytesList, ErrorKind, FileType, Id, ReadBackend, RusticError, RusticResult, WriteBackend,
};
use sha2::{Digest, Sha256};

use crate::progress::Reporter;
use crate::store::{Bucket, Directory, Store};

/// Small files and trees are next to each other in a pack, so one request fetches many.
const READ_AHEAD_BYTES: u32 = 1 << 20;
const MAX_WINDOWS: usize = 16;

pub(super) struct Backend {
    store: Box<dyn Store>,
    location: String,
    reporter: Reporter,
    failure: Mutex<Option<Error>>,
    /// The index files that a backup deduplicates against, and the packs that it wrote.
    needed: Mutex<Vec<Id>>,
    locks: Mutex<BTreeMap<Id, Bytes>>,
    /// When the lock of the operation can no longer be relied on.
    lock_expiry: Mutex<Option<Time>>,
    /// Why a lock was left behind.
    removal_failure: Mutex<Option<Error>>,
    only_key: Mutex<Option<Id>>,
    /// Recently read parts of packs, with their offsets.
    windows: Mutex<VecDeque<(Id, u32, Bytes)>>,
}

fn path(kind: FileType, id: &Id) -> String {
    let hex = id.to_hex();
    let name = hex.as_str();
    match kind {
        FileType::Config => "config".to_owned(),
        FileType::Pack => format!("data/{}/{name}", &name[..2]),
        _ => format!("{}/{name}", kind.dirname()),
    }
}

fn lock_path(id: &Id) -> String {
    format!("locks/{}", id.to_hex().as_str())
}

impl Backend {
    pub(super) fn new(repository: &Repository, reporter: Reporter) -> Result<Self> {
        let store: Box<dyn Store> = match &repository.location {
            Location::Directory(path) if path.is_relative() => {
                return Err(Error::invalid("the path must be absolute"));
            }
            Location::Directory(path) => Box::new(Directory(path.clone())),
            Location::S3 {
                endpoint,
                bucket,
                prefix,
            } => Box::new(Bucket::new(
                endpoint,
                bucket,
                prefix,
                repository,
                reporter.clone(),
            )?),
        };
        Ok(Self {
            store,
            location: repository.location.to_string(),
            reporter,
            failure: Mutex::default(),
            needed: Mutex::default(),
            locks: Mutex::default(),
            lock_expiry: Mutex::default(),
            removal_failure: Mutex::default(),
            windows: Mutex::default(),
            only_key: Mutex::default(),
        })
    }

    pub(super) fn forget_failure(&self) {
        *self.failure.lock() = None;
    }

    /// Call it before reading the index.
    pub(super) fn begin_backup(&self) -> RusticResult<()> {
        self.forget_failure();
        *self.needed.lock() = self.list(FileType::Index)?;
        Ok(())
    }

    /// Hides the other keys from `open`.
    pub(super) fn with_only_key<T>(&self, key: Id, open: impl FnOnce() -> T) -> T {
        *self.only_key.lock() = Some(key);
        let result = open();
        *self.only_key.lock() = None;
        result
    }

    /// Fails after a failure or a cancellation.
    pub(super) fn check(&self) -> Result<()> {
        if self
            .lock_expiry
            .lock()
            .is_some_and(|expiry| SystemClock.now() > expiry)
        {
            return Err(Error::unavailable(
                "the lock of the repository could not be renewed in time",
            ));
        }
        self.failure
            .lock()
            .clone()
            .map_or_else(|| self.reporter.check_cancelled(), Err)
    }

    /// Remembers an error.
    pub(super) fn record<T>(&self, result: Result<T>) -> RusticResult<T> {
        result.map_err(|error| {
            let converted = RusticError::new(ErrorKind::Backend, error.to_string());
            self.failure.lock().get_or_insert(error);
            converted
        })
    }

    /// Prefers the remembered failure, of which `rustic_core` often reports only a consequence.
    pub(super) fn explain<T>(&self, result: RusticResult<T>) -> Result<T> {
        result.map_err(|error| {
            if error.is_incorrect_password() {
                return Error::denied("wrong password");
            }
            self.check().err().unwrap_or_else(|| {
                let text = error.display_log();
                let text = text
                    .trim_start_matches("Error: ")
                    .split(" (kind:")
                    .next()
                    .unwrap_or_default()
                    .trim_end_matches('.');
                Error::internal(format!(
                    "{text}: the repository may be damaged; see `orc backup check`"
                ))
            })
        })
    }

    /// A prune replaces index files and removes packs, which the new snapshot may refer to. Those of orc 0.3.0 ignore locks.
    pub(super) fn check_not_pruned(&self) -> RusticResult<()> {
        let present =
            BTreeSet::from_iter([self.list(FileType::Index)?, self.list(FileType::Pack)?].concat());
        if self.needed.lock().iter().all(|id| present.contains(id)) {
            return Ok(());
        }
        self.record(Err(Error::new(
            Kind::Expired,
            "another program pruned the repository during the backup",
        )))
    }

    /// Also works after a failure.
    pub(super) fn discard_snapshot(&self, id: &Id) -> Result<()> {
        self.store.remove(&path(FileType::Snapshot, id))
    }

    /// Fetches restic's locks. `rustic_core` has no file type for them, so it can then read them as snapshots.
    pub(super) fn fetch_locks(&self) -> Result<Vec<Id>> {
        let mut locks = BTreeMap::new();
        // An interrupted upload leaves an empty one.
        for (name, _) in self
            .store
            .list("locks")?
            .into_iter()
            .filter(|(_, size)| *size > 0)
        {
            match self.store.read(&format!("locks/{name}"), None) {
                Err(error) if error.kind() == Kind::NotFound => {}
                content => locks.extend(name.parse::<Id>().ok().zip(Some(content?))),
            }
        }
        let ids = locks.keys().copied().collect();
        *self.locks.lock() = locks;
        Ok(ids)
    }

    pub(super) fn write_lock(&self, content: Vec<u8>, expiry: Time) -> Result<Id> {
        let id = Id::new(Sha256::digest(&content).into());
        self.store
            .write(&lock_path(&id), vec![content.into()], false)?;
        *self.lock_expiry.lock() = Some(expiry);
        Ok(id)
    }

    /// A failure does not end the operation, but [`Self::check_locks_removed`] reports it.
    pub(super) fn remove_lock(&self, id: &Id) {
        if let Err(error) = self.store.remove(&lock_path(id)) {
            tracing::warn!(%error, "cannot remove a lock of a backup repository");
            *self.removal_failure.lock() = Some(error);
        }
    }

    pub(super) fn check_locks_removed(&self) -> Result<()> {
        let failure = self.removal_failure.lock().clone();
        failure.map_or(Ok(()), Err).context(
            || "a lock cannot be removed, which blocks pruning (allow deletions in `locks/`)",
        )
    }

    fn read(&self, kind: FileType, id: &Id, range: Option<std::ops::Range<u64>>) -> Result<Bytes> {
        self.reporter.check_cancelled()?;
        self.store
            .read(&path(kind, id), range)
            .context(|| format!("read {}", path(kind, id)))
    }
}

impl ReadBackend for Backend {
    fn location(&self) -> String {
        self.location.clone()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        if let (FileType::Key, Some(key)) = (kind, *self.only_key.lock()) {
            return Ok(vec![(key, 0)]);
        }
        if kind == FileType::Config {
            return match self.read(kind, &Id::default(), None) {
                Err(error) if error.kind() == Kind::NotFound => Ok(Vec::new()),
                config => Ok(vec![(Id::default(), self.record(config)?.len() as u32)]),
            };
        }
        let files = self.record(
            self.store
                .list(kind.dirname())
                .context(|| format!("list {}", kind.dirname())),
        )?;
        Ok(files
            .into_iter()
            .filter_map(|(name, size)| Some((name.parse().ok()?, size.try_into().ok()?)))
            .collect())
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        if let Some(lock) = self.locks.lock().get(id) {
            return Ok(lock.clone());
        }
        match self.read(kind, id, None) {
            // The retention of another host has just removed it.
            Err(error) if kind == FileType::Snapshot && error.kind() == Kind::NotFound => {
                Err(RusticError::new(ErrorKind::Backend, error.to_string()))
            }
            result => self.record(result),
        }
    }

    fn read_partial(
        &self,
        kind: FileType,
        id: &Id,
        _: bool,
        offset: u32,
        length: u32,
    ) -> RusticResult<Bytes> {
        let cut = |(pack, start, bytes): &(Id, u32, Bytes)| {
            let from = offset.checked_sub(*start).filter(|_| pack == id)? as usize;
            (from + length as usize <= bytes.len())
                .then(|| bytes.slice(from..from + length as usize))
        };
        if let Some(bytes) = self.windows.lock().iter().find_map(cut) {
            return Ok(bytes);
        }
        let range = u64::from(offset)..u64::from(offset) + u64::from(length.max(READ_AHEAD_BYTES));
        let window = (*id, offset, self.record(self.read(kind, id, Some(range)))?);
        let bytes = self.record(
            cut(&window).ok_or_else(|| Error::internal(format!("{} is truncated", path(kind, id)))),
        )?;
        if length < READ_AHEAD_BYTES {
            let mut windows = self.windows.lock();
            windows.push_front(window);
            windows.truncate(MAX_WINDOWS);
        }
        Ok(bytes)
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        path(kind, id)
    }
}

impl WriteBackend for Backend {
    fn create(&self) -> RusticResult<()> {
        self.record(self.store.create())
    }

    fn write_bytes(
        &self,
        kind: FileType,
        id: &Id,
        _: bool,
        content: BytesList,
    ) -> RusticResult<()> {
        if kind == FileType::Snapshot {
            self.record(self.check())?;
            self.check_not_pruned()?;
        } else if kind == FileType::Pack {
            self.needed.lock().push(*id);
        }
        let written = self.store.write(
            &path(kind, id),
            content.into_vec(),
            kind == FileType::Config,
        );
        failpoint("backup", kind.dirname());
        self.record(written.context(|| format!("write {}", kind.dirname())))
    }

    fn remove(&self, kind: FileType, id: &Id, _: bool) -> RusticResult<()> {
        let removed = self
            .check()
            .and_then(|()| self.store.remove(&path(kind, id)));
        failpoint("prune", kind.dirname());
        self.record(removed.context(|| format!("remove {}", path(kind, id))))
    }
}
