//! Opens, creates, lists, checks and prunes a repository.

use std::sync::Arc;

use orc_base::{Error, Result, Time};
use orc_host::backup::{self, Backup, Keep};
use rustic_core::jiff::tz::TimeZone;
use rustic_core::repofile::{MasterKey, SnapshotFile};
use rustic_core::{
    CheckOptions, Credentials, FileType, KeepOptions, OpenStatus, PruneOptions, ReadBackend,
    RepositoryBackends, RepositoryOptions,
};

use crate::progress::Reporter;
use crate::restic::backend::Backend;
use crate::restic::keys;
use crate::restic::nodes::{from_timestamp, timestamp};

/// Precedes the subject in a snapshot's tag. Snapshots without such a tag are left alone.
pub(super) const TAG_PREFIX: &str = "orc:";
const MAX_REPORTED_PROBLEMS: usize = 20;

#[derive(Clone)]
pub(crate) struct Repository {
    pub(super) backend: Arc<Backend>,
    closed: rustic_core::Repository<()>,
    key: MasterKey,
    reporter: Reporter,
}

impl Repository {
    /// `NotFound` if there is none, unless `may_create` is set.
    pub(crate) fn open(
        settings: &backup::Repository,
        may_create: bool,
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
            return Err(Error::not_found(
                "no repository found: `orc backup create` creates one",
            ));
        } else if !backend.explain(backend.list(FileType::Pack))?.is_empty() {
            return Err(Error::conflict(
                "the repository has data, but its file `config` is missing",
            ));
        } else {
            reporter.step(format!("Creating repository {}", settings.location));
            keys::init(&closed, &backend, &settings.password)
        };
        Ok(Self {
            key: backend.explain(key)?,
            backend,
            closed,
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

    /// Applies the retention to the backups with the subject and host of `newest`, which always stays. Returns
    /// how many it removed.
    pub(crate) fn forget(&self, newest: &Backup, keep: Keep) -> Result<usize> {
        if keep == Keep::default() {
            return Ok(0);
        }
        let Keep {
            last,
            hourly,
            daily,
            weekly,
            monthly,
            yearly,
        } = keep;
        let mut options = KeepOptions::default();
        [
            options.keep_last,
            options.keep_hourly,
            options.keep_daily,
            options.keep_weekly,
            options.keep_monthly,
            options.keep_yearly,
        ] = [last, hourly, daily, weekly, monthly, yearly]
            .map(|count| (count > 0).then_some(count.into()));
        // A backup from a clock that was ahead must not take the place of the current ones.
        let group = self.snapshots()?.into_iter().filter(|(backup, _)| {
            backup.subject == newest.subject
                && backup.host == newest.host
                && backup.time <= newest.time
        });
        let decided = options.apply(
            group.map(|(_, snapshot)| snapshot).collect(),
            &timestamp(newest.time).to_zoned(TimeZone::UTC),
        );
        let expired = Vec::from_iter(
            self.backend
                .explain(decided)?
                .into_iter()
                .filter(|item| !item.keep)
                .map(|item| item.snapshot.id),
        );
        if !expired.is_empty() {
            let (repository, options) = (self.opened()?, PruneOptions::default());
            self.backend.explain(
                repository
                    .delete_snapshots(&expired)
                    .and_then(|()| repository.prune(&options, repository.prune_plan(&options)?)),
            )?;
        }
        Ok(expired.len())
    }
}

pub(super) fn describe(snapshot: &SnapshotFile) -> Option<Backup> {
    let summary = snapshot.summary.as_ref();
    let time: Time = from_timestamp(snapshot.time.timestamp());
    Some(Backup {
        id: snapshot.id.to_hex().as_str().to_owned(),
        time,
        subject: snapshot
            .tags
            .iter()
            .find_map(|tag| tag.strip_prefix(TAG_PREFIX))?
            .to_owned(),
        host: snapshot.hostname.clone(),
        bytes: summary.map_or(0, |summary| summary.total_bytes_processed),
        added_bytes: summary.map_or(0, |summary| summary.data_added_packed),
    })
}
