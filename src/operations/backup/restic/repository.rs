//! Opens, creates, lists, checks and prunes a repository.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orc_base::{Error, Kind, Result, Time};
use orc_host::backup::{self, Backup, Deployment, Retention};
use rustic_core::repofile::{IndexFile, MasterKey, SnapshotFile};
use rustic_core::{
    CheckOptions, Credentials, FileType, LimitOption, OpenStatus, PruneOptions, ReadBackend,
    RepairIndexOptions, RepositoryBackends, RepositoryOptions, WriteBackend,
};

use crate::progress::Reporter;
use crate::restic::backend::Backend;
use crate::restic::lock::{Holder, Lock, Locker, STALE_AGE};
use crate::restic::tags::describe;
use crate::restic::{keys, retention};

/// A reader verifies what it reads, so it can do without a lock.
const READ_LOCK_TIMEOUT: Duration = Duration::from_mins(1);
const MAX_REPORTED_PROBLEMS: usize = 20;

#[derive(Clone)]
pub(crate) struct Repository {
    pub(super) backend: Arc<Backend>,
    closed: rustic_core::Repository<()>,
    key: MasterKey,
    holder: Holder,
    reporter: Reporter,
}

impl Repository {
    /// `NotFound` if there is none, unless `may_create` is set.
    pub(crate) fn open(
        settings: &backup::Repository,
        may_create: bool,
        holder: Holder,
        reporter: Reporter,
    ) -> Result<Self> {
        let backend = Arc::new(Backend::new(settings, reporter.clone())?);
        let (options, backends) = (
            RepositoryOptions::default().no_cache(true),
            RepositoryBackends::new(backend.clone(), None),
        );
        let closed = backend.explain(rustic_core::Repository::new_with_progress(
            &options,
            &backends,
            reporter.clone(),
        ))?;

        let key = if backend.explain(closed.config_id())?.is_some() {
            keys::unlock(&closed, &backend, &settings.password, may_create)
        } else if !may_create {
            return Err(Error::not_found("no repository found"));
        } else if !backend.explain(backend.list(FileType::Pack))?.is_empty() {
            return Err(Error::conflict(
                "the repository has data, but its file `config` is missing",
            ));
        } else {
            reporter.step(format!(
                "Creating repository {} from host {}",
                settings.location, holder.hostname
            ));
            keys::init(&closed, &backend, &settings.password)
        };
        Ok(Self {
            key: backend.explain(key)?,
            backend,
            closed,
            holder,
            reporter,
        })
    }

    pub(super) fn opened(&self) -> Result<rustic_core::Repository<OpenStatus>> {
        self.backend.explain(
            self.closed
                .clone()
                .open(&Credentials::Masterkey(self.key.clone())),
        )
    }

    /// orc's snapshots, oldest first. A damaged one must not hide the others.
    pub(super) fn snapshots(&self) -> Result<Vec<(Backup, SnapshotFile)>> {
        let mut found = Vec::new();
        for file in self
            .backend
            .explain(self.opened()?.stream_files::<SnapshotFile>())?
        {
            self.backend.check()?;
            match self.backend.explain(file) {
                Ok((id, mut snapshot)) => {
                    snapshot.id = id;
                    found.extend(describe(&snapshot).map(|backup| (backup, snapshot)));
                }
                Err(error) => self.reporter.warn(format!("skipping a snapshot: {error}")),
            }
        }
        found.sort_by_key(|(backup, _)| backup.time);
        Ok(found)
    }

    pub(crate) fn list(&self) -> Result<Vec<Backup>> {
        Ok(self
            .snapshots()?
            .into_iter()
            .map(|(backup, _)| backup)
            .collect())
    }

    pub(crate) fn check(&self, read_data: bool) -> Result<()> {
        let results = self.backend.explain(
            self.opened()?
                .check(CheckOptions::default().read_data(read_data)),
        )?;
        if results.is_ok().is_ok() {
            return self.backend.check();
        }
        for (_, problem) in results.0.iter().take(MAX_REPORTED_PROBLEMS) {
            self.reporter.warn(
                problem
                    .to_string()
                    .lines()
                    .next()
                    .unwrap_or_default()
                    .to_owned(),
            );
        }
        Err(Error::internal(
            "the repository is damaged: repair it with `restic repair`, or start a new one",
        ))
    }

    /// Begins an operation.
    pub(crate) fn lock(&self, exclusive: bool, timeout: Duration) -> Result<Lock> {
        self.backend.forget_failure();
        Locker {
            backend: self.backend.clone(),
            repository: self.opened()?,
            holder: self.holder.clone(),
            exclusive,
        }
        .acquire(timeout, &self.reporter)
    }

    /// `None` for a repository that is read-only or full, or whose pruner was lost with its host.
    pub(crate) fn lock_for_reading(&self) -> Option<Lock> {
        self.lock(false, READ_LOCK_TIMEOUT)
            .inspect_err(|error| {
                self.reporter
                    .warn(format!("reading without a lock: {error}"));
            })
            .ok()
    }

    /// Fails if a lock was left behind since the repository was opened. Call it after the work, which that does not spoil.
    pub(crate) fn check_locks_removed(&self) -> Result<()> {
        self.backend.check_locks_removed()
    }

    fn locked<T>(
        &self,
        exclusive: bool,
        timeout: Duration,
        work: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let lock = self.lock(exclusive, timeout)?;
        let result = work();
        lock.release();
        result
    }

    /// The number of packs that the index lists, but that are gone or truncated. The caller holds a lock.
    pub(crate) fn lost_packs(&self) -> Result<usize> {
        let (backend, mut listed) = (&self.backend, Vec::new());
        for file in backend.explain(self.opened()?.stream_files::<IndexFile>())? {
            listed.extend(
                backend
                    .explain(file)?
                    .1
                    .packs
                    .iter()
                    .map(|pack| (*pack.id, pack.pack_size())),
            );
        }
        // After the index, because another backup writes its packs first.
        let present = BTreeMap::from_iter(backend.explain(backend.list_with_size(FileType::Pack))?);
        Ok(listed
            .iter()
            .filter(|(id, size)| present.get(id) != Some(size))
            .count())
    }

    pub(crate) fn repair_index(&self) -> Result<()> {
        self.locked(true, STALE_AGE, || {
            self.backend.explain(
                self.opened()?
                    .repair_index(&RepairIndexOptions::default(), false),
            )
        })
    }

    /// Applies the retention, and returns whether it removed a backup.
    pub(crate) fn expire(
        &self,
        deployment: &Deployment,
        retention: Retention,
        now: Time,
    ) -> Result<bool> {
        self.backend.forget_failure();
        let expired = retention::expired(&self.list()?, deployment, retention, now)?;
        if !expired.is_empty() {
            self.remove(&expired)?;
            self.reporter
                .step(format!("Removed old backups: {}", expired.len()));
        }
        Ok(!expired.is_empty())
    }

    /// Their data stays until [`Self::prune`], so other backups may run meanwhile.
    pub(crate) fn remove(&self, ids: &[String]) -> Result<()> {
        self.locked(false, STALE_AGE, || {
            ids.iter().try_for_each(|id| {
                self.backend.explain(
                    id.parse()
                        .and_then(|id| self.backend.remove(FileType::Snapshot, &id, false)),
                )
            })
        })
    }

    /// Frees the space that no snapshot uses. `Conflict` if the repository is still in use after `timeout`.
    pub(crate) fn prune(&self, timeout: Duration) -> Result<()> {
        let run = |options: &PruneOptions| {
            self.backend.forget_failure();
            let repository = self.opened()?;
            self.backend.explain(
                repository
                    .prune_plan(options)
                    .and_then(|plan| repository.prune(options, plan)),
            )
        };
        let options = PruneOptions::default()
            .instant_delete(true)
            .max_repack(LimitOption::Unlimited);
        // Each needs less space than the one before, and the last removes only whole packs.
        let fallbacks = [
            options.clone().no_resize(true),
            options.clone().max_repack(LimitOption::Percentage(0)),
        ];
        self.locked(true, timeout, || {
            let mut result = run(&options);
            for fallback in &fallbacks {
                if result
                    .as_ref()
                    .is_err_and(|error| error.kind() == Kind::Exhausted)
                {
                    result = run(fallback);
                }
            }
            result
        })
    }
}
