//! Stored policies with the outcome of their backups. A host's are files; a cluster's are Secrets in
//! `kube-system`, which its managers share.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use orc_base::format::Format;
use orc_base::fs::{self, Durability};
use orc_base::schedule::Schedule;
use orc_base::{Context, Error, Kind, Result, Time};
use orc_host::backup::{MAX_DOCUMENT_BYTES, Policy, PolicyStatus};
use orc_kube::kinds::SECRET;
use orc_kube::{
    DeleteOptions, LabelSelector, ListOptions, Object, Reason, Scope, Target, WriteOptions,
};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::daemon::Daemon;

const FORMAT: Format = Format {
    name: "backup policy",
    version: 1,
};
const NAMESPACE: &str = "kube-system";
/// Its value is the format version.
const LABEL: &str = "orc.dev/backup-policy";
const KEY: &str = "policy.json";
const MAX_ATTEMPTS: usize = 10;
/// After a backup failed or was interrupted, unless the schedule is due sooner.
const RETRY_DELAY: Duration = Duration::from_mins(15);
/// A backup is overdue when it is late by one period of its schedule, within these bounds.
const GRACE: (Duration, Duration) = (Duration::from_mins(1), Duration::from_hours(6));

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) policy: Policy,
    /// The manager whose disk has the repository. Without one, the leader makes a cluster's backups.
    pub(crate) node: Option<String>,
    /// When the schedule was set.
    pub(crate) since: Time,
    /// The start of the last backup, and of the last successful one.
    pub(crate) attempted: Option<Time>,
    pub(crate) succeeded: Option<Time>,
    pub(crate) error: Option<String>,
}

impl Record {
    fn schedule(&self) -> Option<Schedule> {
        self.policy.schedule.as_ref()?.parse().ok()
    }

    /// Runs that were missed are caught up with a single one.
    pub(crate) fn next(&self, now: Time) -> Option<Time> {
        let schedule = self.schedule()?;
        let last = schedule.origin(self.attempted.unwrap_or(self.since), now);
        let retry = (self.attempted != self.succeeded).then(|| last.plus(RETRY_DELAY));
        schedule.next(last).into_iter().chain(retry).min()
    }

    fn overdue_at(&self) -> Option<Time> {
        let schedule = self.schedule()?;
        let due = schedule.next(self.succeeded.unwrap_or(self.since).max(self.since))?;
        Some(due.plus(schedule.next(due)?.since(due).clamp(GRACE.0, GRACE.1)))
    }

    pub(crate) fn status(&self, now: Time) -> PolicyStatus {
        PolicyStatus {
            subject: self.policy.scope.subject(),
            cluster: self.policy.scope.is_on_cluster(),
            repository: self.policy.repository.location.to_string(),
            schedule: self.policy.schedule.clone(),
            next: self.next(now),
            last_success: self.succeeded,
            error: self.error.clone(),
            is_overdue: self.overdue_at().is_some_and(|time| now > time),
        }
    }
}

pub(crate) struct Policies {
    pub(crate) daemon: Arc<Daemon>,
    pub(crate) directory: PathBuf,
    pub(crate) file_lock: tokio::sync::Mutex<()>,
}

/// Computes a record from the stored one. `None` means that there is none.
type Change<'a> = &'a (dyn Fn(Option<Record>) -> Option<Record> + Sync);

fn name(subject: &str) -> String {
    format!(
        "backup-{}",
        orc_base::id::hex(&Sha256::digest(subject)[..10])
    )
}

fn decode(object: &Object) -> Result<Record> {
    FORMAT.check(
        object
            .label(LABEL)
            .and_then(|version| version.parse().ok())
            .unwrap_or(1),
    )?;
    let json = object
        .to::<Secret>()?
        .data
        .unwrap_or_default()
        .remove(KEY)
        .unwrap_or_default();
    serde_json::from_slice(&json.0).context(|| format!("read Secret {NAMESPACE}/{}", object.name()))
}

/// A damaged record can be replaced, but not one of a newer format.
fn unless_damaged(record: Result<Option<Record>>) -> Result<Option<Record>> {
    record.or_else(|error| {
        if error.kind() == Kind::Unsupported {
            Err(error)
        } else {
            Ok(None)
        }
    })
}

impl Policies {
    /// Needs no quorum. A record that cannot be read does not hide the others.
    pub(crate) async fn list(&self) -> Result<Vec<Result<Record>>> {
        let files = fs::list(&self.directory)?.into_iter().filter(|path| {
            path.extension()
                .is_some_and(|extension| extension == "json")
        });
        let mut records = Vec::from_iter(
            files.filter_map(|path| FORMAT.read(&path, MAX_DOCUMENT_BYTES as u64).transpose()),
        );
        records.extend(self.secrets().await?.iter().map(decode));
        Ok(records)
    }

    async fn secrets(&self) -> Result<Vec<Object>> {
        if self.daemon.manager().await.is_err() {
            return Ok(Vec::new());
        }
        let options = ListOptions {
            labels: LabelSelector::parse(LABEL)?,
            version: "0".into(),
            ..ListOptions::default()
        };
        Ok((self.daemon.objects)()
            .await?
            .list(&Scope::namespaced(&SECRET, NAMESPACE), &options)
            .await?
            .items)
    }

    pub(crate) async fn get(&self, subject: &str) -> Result<Option<Record>> {
        Ok(self
            .list()
            .await?
            .into_iter()
            .flatten()
            .find(|record| record.policy.scope.subject() == subject))
    }

    /// Needs a quorum only if the cluster has the record.
    pub(crate) async fn remove(&self, subject: &str, on_cluster: bool) -> Result<()> {
        if on_cluster
            && !self
                .secrets()
                .await?
                .iter()
                .any(|secret| secret.name() == name(subject))
        {
            return Ok(());
        }
        self.update(subject, on_cluster, &|_| None).await
    }

    pub(crate) async fn update(
        &self,
        subject: &str,
        on_cluster: bool,
        change: Change<'_>,
    ) -> Result<()> {
        if !on_cluster {
            let (_guard, path) = (
                self.file_lock.lock().await,
                self.directory.join(name(subject)).with_extension("json"),
            );
            let old = unless_damaged(FORMAT.read(&path, MAX_DOCUMENT_BYTES as u64))?;
            return match change(old.clone()) {
                None => fs::remove_file(&path),
                new if new == old => Ok(()),
                Some(record) => fs::create_dir_all(&self.directory, 0o700)
                    .and_then(|()| FORMAT.write(&path, &record, Durability::Synced)),
            };
        }
        let mut attempts = 1..MAX_ATTEMPTS;
        loop {
            match self.update_secret(subject, change).await {
                Err(error) if error.kind() == Kind::Conflict && attempts.next().is_some() => {}
                result => return result,
            }
        }
    }

    async fn update_secret(&self, subject: &str, change: Change<'_>) -> Result<()> {
        let (objects, target, options) = (
            (self.daemon.objects)().await?,
            Target::new(&SECRET, NAMESPACE, &name(subject)),
            WriteOptions::by("orc"),
        );
        let stored = match objects.get(&target, "").await {
            Err(status) if status.reason() == Reason::NotFound => None,
            found => Some(found?),
        };
        let Some(record) = change(unless_damaged(stored.as_ref().map(decode).transpose())?) else {
            if stored.is_some() {
                objects.delete(&target, &DeleteOptions::default()).await?;
            }
            return Ok(());
        };
        let mut secret = Secret {
            data: Some([(KEY.to_owned(), ByteString(serde_json::to_vec(&record)?))].into()),
            ..Secret::default()
        };
        (secret.metadata.name, secret.metadata.namespace) =
            (Some(name(subject)), Some(NAMESPACE.into()));
        secret.metadata.labels = Some([(LABEL.into(), FORMAT.version.to_string())].into());
        secret.metadata.resource_version = stored
            .as_ref()
            .map(|object| object.resource_version().to_owned());
        let object = Object::from_typed(&secret)?;
        let written = match stored {
            Some(_) => objects.update(&target, object, &options).await,
            None => {
                objects
                    .create(&Scope::namespaced(&SECRET, NAMESPACE), object, &options)
                    .await
            }
        };
        written.map(drop).map_err(Error::from)
    }
}
