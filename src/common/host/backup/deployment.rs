//! Which backups belong to a deployment, and when it may add to them. Does no I/O.
//!
//! Each deployment of a subject writes its own series. Taking a series over raises its generation, which stops
//! the previous writer if that ever returns.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result, Time};
use serde::{Deserialize, Serialize};

use crate::backup::policy::Location;
use crate::journal::{Access, Entry, PendingRestore};
use crate::volume::snapshot::Destination;

/// A snapshot in a repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    pub id: String,
    pub time: Time,
    /// See [`super::Scope::subject`].
    pub subject: String,
    pub host: String,
    pub bytes: u64,
    /// What it added to the repository, after deduplication and compression.
    pub added_bytes: u64,
    /// `None` before release 0.4.0, whose series are told apart by `host`.
    pub series: Option<Series>,
    #[serde(default)]
    pub is_manual: bool,
    /// See [`super::Manifest::missing`].
    #[serde(default)]
    pub is_partial: bool,
    /// The identity of each item that services write, by its [path](super::Item::path). One that is created anew has another.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub identities: BTreeMap<String, String>,
}

impl Backup {
    /// The ID as restic shows it.
    pub fn short_id(&self) -> &str {
        self.id.get(..8).unwrap_or(&self.id)
    }

    pub fn series_id(&self) -> Option<&str> {
        self.series.as_ref().map(|series| series.id.as_str())
    }

    /// Its host and series, for messages.
    pub fn origin(&self) -> String {
        self.series_id().map_or_else(
            || self.host.clone(),
            |id| format!("{} (series {id})", self.host),
        )
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Series {
    pub id: String,
    pub generation: u32,
}

/// What a host or cluster stores about the backups of one subject. It outlives its policy.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Deployment {
    pub subject: String,
    pub cluster: bool,
    /// Set by its first backup.
    pub series: Option<Series>,
    /// The hosts whose backups without a series are its own.
    pub hosts: BTreeSet<String>,
    /// The backup of another deployment that it was restored from.
    pub copy_of: Option<(Location, Backup)>,
    pub journal: Option<Entry>,
    pub verification: Verification,
    /// It has a schedule, and nobody has ended that.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_scheduled: bool,
    /// The last restore in place.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored: Option<Restored>,
}

/// What it takes to undo a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    pub time: Time,
    pub backup: String,
    /// The revision that ran before, unless only data was restored.
    pub revision: Option<u64>,
    /// The data that it has replaced, with its node. [`Destination::keep_as`] has it now.
    pub replaced: Vec<(String, Destination)>,
    /// The anonymous volumes that the replicas had, as in a [`super::Manifest`].
    pub replicas: serde_json::Value,
}

/// The outcome of `backup verify`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Verification {
    /// The start of the last scheduled run.
    pub attempted: Option<Time>,
    pub succeeded: Option<Time>,
    /// Why the last run failed. It has no output of the services.
    pub error: Option<String>,
}

impl Deployment {
    /// A cluster stores each in a Secret with this label, under this key.
    pub const SECRET: (&str, &str) = ("orc.dev/backup-deployment", "deployment.json");

    pub fn owns(&self, backup: &Backup) -> bool {
        backup.subject == self.subject
            && match backup.series_id() {
                Some(id) => self.series.as_ref().is_some_and(|own| own.id == id),
                None => self.hosts.contains(&backup.host),
            }
    }

    pub fn restore(&self) -> Option<&PendingRestore> {
        match &self.journal {
            Some(Entry::Restore(pending)) => Some(pending),
            _ => None,
        }
    }

    /// Forgets a restore that has changed nothing yet, if it `is_abandoned`.
    pub fn abandon_restore(&mut self, is_abandoned: impl FnOnce(&PendingRestore) -> bool) {
        if self
            .restore()
            .is_some_and(|pending| !pending.is_replacing && is_abandoned(pending))
        {
            self.journal = None;
        }
    }

    /// See [`Entry::check`].
    pub fn check(&self, access: Access) -> Result<()> {
        self.journal
            .iter()
            .try_for_each(|entry| entry.check(access))
    }

    /// Fails if it must not write to a repository that has `backups`.
    pub fn check_writable(&self, location: &Location, backups: &[Backup]) -> Result<()> {
        self.check(Access::Copy)?;
        let generation = |series: &Option<Series>| series.as_ref().map(|series| series.generation);
        let successor = backups.iter().find(|backup| {
            self.owns(backup) && generation(&backup.series) > generation(&self.series)
        });
        let reason = match (&self.copy_of, successor) {
            (Some((source, backup)), _) if source == location => {
                format!("this is a copy of {}", backup.origin())
            }
            (_, Some(backup)) => format!("{} has taken over", backup.origin()),
            _ => return Ok(()),
        };
        Err(Error::conflict(format!(
            "{reason}, so it is not backed up: if it replaces that copy, run `orc backup take-over`"
        )))
    }

    /// Makes it the only writer of the series that it is a copy of, or else of its own.
    pub fn take_over(&mut self, backups: &[Backup]) {
        if let Some((_, source)) = self.copy_of.take() {
            self.hosts.insert(source.host);
            self.series = source.series.or(self.series.take());
        }
        if let Some(own) = &mut self.series {
            let same = backups
                .iter()
                .filter_map(|backup| backup.series.as_ref())
                .filter(|series| series.id == own.id);
            own.generation = same
                .map(|series| series.generation)
                .fold(own.generation, u32::max)
                .saturating_add(1);
        }
    }
}
