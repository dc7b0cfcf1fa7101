//! restic's locks, which `rustic_core` lacks. See "Locks" in restic's design document.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, LazyLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use aes256ctr_poly1305aes::aead::Aead;
use aes256ctr_poly1305aes::{Aes256CtrPoly1305Aes, Key};
use orc_base::clock::SystemClock;
use orc_base::id::random_bytes;
use orc_base::{Clock, Context, Error, Kind, Result, Time};
use rustic_core::repofile::MasterKey;
use rustic_core::{FileType, Id, OpenStatus};
use serde::{Deserialize, Serialize};

use crate::progress::Reporter;
use crate::restic::backend::Backend;

/// As in restic.
pub(crate) const STALE_AGE: Duration = Duration::from_mins(30);
const RENEW_INTERVAL: Duration = Duration::from_mins(5);
/// An operation fails if its lock is this old, which is before another host may ignore it.
const MAX_OWN_AGE: Duration = Duration::from_mins(22);
const RETRY_DELAY: Duration = Duration::from_secs(1);

static PROCESS: LazyLock<String> = LazyLock::new(|| orc_base::Id::random().short().to_owned());

/// The daemon that takes a lock.
#[derive(Clone, Default)]
pub(crate) struct Holder {
    pub(crate) hostname: String,
    pub(crate) engine: String,
}

impl Holder {
    pub(crate) async fn of(daemon: &orc_records::Daemon) -> Result<Self> {
        let info = daemon.host.info().await?;
        Ok(Self {
            hostname: info.name,
            engine: info.id,
        })
    }
}

#[derive(Serialize, Deserialize)]
struct LockFile {
    time: Time,
    exclusive: bool,
    #[serde(default)]
    hostname: String,
    #[serde(default)]
    pid: u32,
    /// The IDs of the engine and of its process. Host names and PIDs are not unique enough to call a lock dead.
    orc: Option<(String, String)>,
}

impl LockFile {
    fn is_stale(&self, holder: &Holder, now: Time) -> bool {
        let is_predecessor = |(engine, process): &(String, String)| {
            *engine == holder.engine && self.hostname == holder.hostname && *process != *PROCESS
        };
        now.since(self.time) >= STALE_AGE || self.orc.as_ref().is_some_and(is_predecessor)
    }
}

pub(super) struct Locker {
    pub(super) backend: Arc<Backend>,
    pub(super) repository: rustic_core::Repository<OpenStatus>,
    pub(super) holder: Holder,
    pub(super) exclusive: bool,
}

/// Dropping it releases it in the background.
pub(crate) struct Lock {
    held: mpsc::Sender<()>,
    renewal: JoinHandle<()>,
}

impl Lock {
    pub(crate) fn release(self) {
        drop(self.held);
        let _ = self.renewal.join();
    }
}

impl Locker {
    /// `Conflict` if another lock is still in the way after `timeout`.
    pub(super) fn acquire(self, timeout: Duration, reporter: &Reporter) -> Result<Lock> {
        let (started, mut is_reported) = (Instant::now(), false);
        let mut id = loop {
            match self.try_lock() {
                Err(error) if error.kind() == Kind::Conflict && started.elapsed() < timeout => {
                    if !std::mem::replace(&mut is_reported, true) {
                        reporter.step(format!("Waiting: {error}"));
                    }
                    // Two that have seen each other must not try again at the same time.
                    std::thread::sleep(
                        RETRY_DELAY + Duration::from_millis(random_bytes::<1>()[0].into()),
                    );
                    reporter.check_cancelled()?;
                }
                result => break result?,
            }
        };
        let (held, released) = mpsc::channel();
        let renewal = std::thread::Builder::new().spawn(move || {
            while released.recv_timeout(RENEW_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Err(error) = self.renew(&mut id) {
                    tracing::warn!(%error, "cannot renew the lock of a backup repository");
                }
            }
            self.backend.remove_lock(&id);
        })?;
        Ok(Lock { held, renewal })
    }

    /// An expired lock stays expired, because another host may have pruned meanwhile.
    fn renew(&self, id: &mut Id) -> Result<()> {
        self.backend.check()?;
        self.backend
            .remove_lock(&std::mem::replace(id, self.write()?));
        Ok(())
    }

    fn try_lock(&self) -> Result<Id> {
        self.check_others(None)?;
        let id = self.write().context(|| "lock the repository")?;
        self.check_others(Some(id))
            .inspect_err(|_| self.backend.remove_lock(&id))?;
        Ok(id)
    }

    fn check_others(&self, own: Option<Id>) -> Result<()> {
        for id in self
            .backend
            .fetch_locks()?
            .into_iter()
            .filter(|id| Some(*id) != own)
        {
            let json = self
                .repository
                .cat_file(FileType::Snapshot, id.to_hex().as_str())
                .ok();
            let lock: LockFile = json
                .and_then(|json| serde_json::from_slice(&json).ok())
                .ok_or_else(|| {
                    Error::invalid(format!(
                        "lock {id} is unreadable: run `restic unlock --remove-all`"
                    ))
                })?;
            if lock.is_stale(&self.holder, SystemClock.now()) {
                // restic itself waits for `restic unlock`.
                if lock.orc.is_some() {
                    self.backend.remove_lock(&id);
                }
            } else if lock.exclusive || self.exclusive {
                return Err(Error::conflict(format!(
                    "{} has locked the repository on {}; if it no longer runs, use `restic unlock --remove-all`",
                    if lock.orc.is_some() { "orc" } else { "restic" },
                    lock.hostname
                )));
            }
        }
        Ok(())
    }

    fn write(&self) -> Result<Id> {
        let lock = LockFile {
            time: SystemClock.now(),
            exclusive: self.exclusive,
            hostname: self.holder.hostname.clone(),
            pid: std::process::id(),
            orc: Some((self.holder.engine.clone(), PROCESS.clone())),
        };
        self.backend.write_lock(
            encrypt(&self.repository.key(), &serde_json::to_vec(&lock)?)?,
            lock.time.plus(MAX_OWN_AGE),
        )
    }
}

fn encrypt(key: &MasterKey, plain: &[u8]) -> Result<Vec<u8>> {
    let (key, nonce) = (
        [&key.encrypt[..], &key.mac.k, &key.mac.r].concat(),
        random_bytes::<16>(),
    );
    let sealed = Aes256CtrPoly1305Aes::new(&Key::from_iter(key)).encrypt(&nonce.into(), plain);
    Ok([
        &nonce[..],
        &sealed.map_err(|_| Error::internal("cannot encrypt a lock"))?,
    ]
    .concat())
}

#[cfg(test)]
mod tests {
    use orc_host::backup::{self, Location};

    use super::*;
    use crate::restic::repository::Repository;

    #[test]
    fn renewal_replaces_a_lock_unless_it_has_expired() {
        let directory = tempfile::tempdir().unwrap();
        let settings = backup::Repository {
            location: Location::Directory(directory.path().join("repository")),
            password: "password".into(),
            region: None,
            credentials: None,
        };
        let repository =
            Repository::open(&settings, true, Holder::default(), Reporter::default()).unwrap();
        let backend = &repository.backend;
        let locker = |exclusive| Locker {
            backend: backend.clone(),
            repository: repository.opened().unwrap(),
            holder: Holder::default(),
            exclusive,
        };
        let (writer, pruner) = (locker(false), locker(true));
        let first = writer.try_lock().unwrap();
        let mut id = first;
        writer.renew(&mut id).unwrap();
        assert_ne!(id, first);
        assert_eq!(backend.fetch_locks().unwrap(), [id]);
        assert_eq!(pruner.try_lock().unwrap_err().kind(), Kind::Conflict);

        let mut expired = backend.write_lock(vec![0], Time::from_nanos(1)).unwrap();
        writer.renew(&mut expired).unwrap_err();
        assert_eq!(backend.check().unwrap_err().kind(), Kind::Unavailable);
    }
}
