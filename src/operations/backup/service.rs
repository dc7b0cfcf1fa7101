//! Implements [`Backups`], and runs the schedules.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::{StreamExt, TryStreamExt};
use orc_archive::pipe;
use orc_base::schedule::Schedule;
use orc_base::task::blocking;
use orc_base::{Context, Error, Id, Result};
use orc_host::backup::{
    self, Backup, Backups, Event, Item, Location, Manifest, Origin, Policy, PolicyStatus, Scope,
};
use orc_host::stream::{Bytes, Lease, Stream};
use orc_host::volume::snapshot::Destination;
use parking_lot::Mutex;
use rustic_core::RusticProgress as _;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use crate::create::{Creation, check_outside};
use crate::daemon::Daemon;
use crate::inventory::project::ProjectState;
use crate::live::{FORMAT, LiveData, MANIFEST_FILE};
use crate::policies::{Policies, Record};
use crate::progress::{self, Reporter};
use crate::restic::reader::Reader;
use crate::restic::repository::Repository;

/// The longest sleep. Timers ignore suspension and clock steps, and other managers change policies too.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const MIN_SLEEP: Duration = Duration::from_secs(1);
/// After a backup whose start could not be recorded, and which is therefore still due.
const UNRECORDED_DELAY: Duration = Duration::from_mins(15);

#[derive(Clone)]
pub struct Service {
    daemon: Arc<Daemon>,
    policies: Arc<Policies>,
    changed: Arc<Notify>,
    sessions: Arc<Mutex<BTreeMap<String, Weak<Session>>>>,
    /// Backups and checks of one repository take turns.
    locks: Arc<Mutex<BTreeMap<Location, Arc<tokio::sync::Mutex<()>>>>>,
}

enum Session {
    Backup(Manifest, Location, Arc<Reader>),
    Live(LiveData),
}

impl Session {
    fn manifest(&self) -> &Manifest {
        match self {
            Self::Backup(manifest, ..) | Self::Live(LiveData { manifest, .. }) => manifest,
        }
    }
}

async fn with_repository<T: Send + 'static>(
    settings: backup::Repository,
    reporter: Reporter,
    work: impl FnOnce(Repository) -> Result<T> + Send + 'static,
) -> Result<T> {
    blocking(move || {
        Repository::open(&settings, false, reporter)
            .and_then(work)
            .context(|| format!("repository {}", settings.location))
    })
    .await
}

impl Service {
    pub fn new(daemon: Daemon, data_root: &Path) -> Self {
        let daemon = Arc::new(daemon);
        let policies = Policies {
            daemon: daemon.clone(),
            directory: data_root.join("backups"),
            file_lock: tokio::sync::Mutex::default(),
        };
        Self {
            daemon,
            policies: Arc::new(policies),
            changed: Arc::default(),
            sessions: Arc::default(),
            locks: Arc::default(),
        }
    }

    /// Starts each backup that is due, unless the previous one still runs.
    pub async fn run_schedules(self) {
        let mut running: BTreeMap<String, AbortOnDropHandle<()>> = BTreeMap::new();
        loop {
            running.retain(|_, task| !task.is_finished());
            let (now, mut sleep) = (self.daemon.clock.now(), POLL_INTERVAL);
            // Records that cannot be read are reported by `policies`.
            for record in self
                .policies
                .list()
                .await
                .unwrap_or_default()
                .into_iter()
                .filter_map(Result::ok)
                .collect::<Vec<_>>()
            {
                let (subject, Some(next)) = (record.policy.scope.subject(), record.next(now))
                else {
                    continue;
                };
                sleep = sleep.min(next.since(now));
                if next <= now
                    && !running.contains_key(&subject)
                    && !self.is_being_restored(&subject)
                    && self.is_responsible(&record).await.unwrap_or(false)
                {
                    running.insert(
                        subject,
                        AbortOnDropHandle::new(tokio::spawn(self.clone().run_scheduled(record))),
                    );
                }
            }
            let _ = tokio::time::timeout(sleep.max(MIN_SLEEP), self.changed.notified()).await;
        }
    }

    async fn run_scheduled(self, record: Record) {
        // A repository that has disappeared, as with an unmounted disk, is an error and not a new start.
        if let Err(error) = self
            .back_up(
                &record.policy,
                record.succeeded.is_none(),
                &Reporter::default(),
            )
            .await
        {
            tracing::error!("{error}");
        }
        if self
            .policies
            .get(&record.policy.scope.subject())
            .await
            .is_ok_and(|stored| stored.as_ref() == Some(&record))
        {
            tokio::time::sleep(UNRECORDED_DELAY).await;
        }
    }

    /// A backup would then hold a mix of old and new data, and its retention could remove the one being read.
    fn is_being_restored(&self, subject: &str) -> bool {
        let sessions = self.sessions.lock();
        sessions.values().filter_map(Weak::upgrade).any(|session| matches!(&*session, Session::Backup(manifest, ..) if manifest.scope.subject() == subject))
    }

    async fn is_responsible(&self, record: &Record) -> Result<bool> {
        if !record.policy.scope.is_on_cluster() {
            return Ok(true);
        }
        let local = self.daemon.manager().await?.name;
        if let Some(node) = &record.node {
            return Ok(*node == local);
        }
        let nodes = tokio::time::timeout(POLL_INTERVAL, self.daemon.membership.nodes())
            .await
            .unwrap_or(Ok(Vec::new()))?;
        Ok(nodes.iter().any(|node| {
            node.name == local
                && node
                    .manager
                    .as_ref()
                    .is_some_and(|manager| manager.is_leader)
        }))
    }

    async fn lock(
        &self,
        location: &Location,
        reporter: &Reporter,
    ) -> tokio::sync::OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock();
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            locks.entry(location.clone()).or_default().clone()
        };
        if lock.try_lock().is_err() {
            reporter.step("Waiting for another backup or check of this repository");
        }
        lock.lock_owned().await
    }

    async fn back_up(
        &self,
        policy: &Policy,
        may_create: bool,
        reporter: &Reporter,
    ) -> Result<Backup> {
        let location = &policy.repository.location;
        let (_guard, started) = (
            self.lock(location, reporter).await,
            Some(self.daemon.clock.now()),
        );
        self.record(policy, &|record| record.attempted = started)
            .await;
        let result = Creation {
            daemon: &self.daemon,
            policy,
            reporter,
            directory: &self.policies.directory,
        }
        .run(may_create)
        .await;
        self.record(policy, &|record| match &result {
            Ok(_) => (record.succeeded, record.error) = (started, None),
            Err(_) if reporter.check_cancelled().is_err() => {}
            Err(error) => record.error = Some(error.to_string()),
        })
        .await;
        result.context(|| format!("back up {} to {location}", policy.scope.subject()))
    }

    /// Updates the stored policy, if it has the same repository. A full disk must not prevent the backup.
    async fn record(&self, policy: &Policy, change: &(dyn Fn(&mut Record) + Sync)) {
        let subject = policy.scope.subject();
        let is_same = |record: &Record| {
            (
                &record.policy.repository.location,
                &record.policy.repository.password,
            ) == (&policy.repository.location, &policy.repository.password)
        };
        let apply = |mut stored: Option<Record>| {
            stored
                .iter_mut()
                .filter(|record| is_same(record))
                .for_each(change);
            stored
        };
        if self
            .policies
            .get(&subject)
            .await
            .is_ok_and(|stored| stored.is_some())
            && let Err(error) = self
                .policies
                .update(&subject, policy.scope.is_on_cluster(), &apply)
                .await
        {
            tracing::warn!(%error, "cannot record the status of the backup of {subject}");
        }
    }

    /// Adds the stored credentials for the location, so that they are needed only once.
    async fn complete(&self, repository: &mut backup::Repository) -> Result<()> {
        for Record {
            policy: Policy {
                repository: stored, ..
            },
            ..
        } in self.policies.list().await?.into_iter().flatten()
        {
            if stored.location == repository.location && repository.credentials.is_none() {
                (repository.credentials, repository.region) = (
                    stored.credentials,
                    repository.region.take().or(stored.region),
                );
            }
        }
        Ok(())
    }

    /// For a cluster's repository in a directory: the manager that has it, as long as that is a manager.
    async fn owner(&self, policy: &Policy) -> Result<Option<String>> {
        if !policy.scope.is_on_cluster() {
            return Ok(None);
        }
        let (local, nodes) = (
            self.daemon.manager().await?.name,
            self.daemon.membership.nodes().await?,
        );
        let stored = self
            .policies
            .get(&policy.scope.subject())
            .await?
            .filter(|stored| stored.policy.repository.location == policy.repository.location);
        let owner = stored.and_then(|stored| stored.node).filter(|name| {
            nodes
                .iter()
                .any(|node| node.name == *name && node.manager.is_some())
        });
        Ok(matches!(policy.repository.location, Location::Directory(_))
            .then(|| owner.unwrap_or(local)))
    }

    fn session(&self, id: &str) -> Result<Arc<Session>> {
        self.sessions
            .lock()
            .get(id)
            .and_then(Weak::upgrade)
            .ok_or_else(|| Error::not_found("the backup is no longer open"))
    }

    async fn open_session(&self, origin: Origin, reporter: Reporter) -> Result<Session> {
        match origin {
            Origin::Live {
                scope,
                freeze_timeout,
            } => {
                let mut data = LiveData::find(&self.daemon, &scope, &reporter)
                    .await
                    .context(|| scope.subject())?;
                data.capture(&self.daemon, None, freeze_timeout, &reporter)
                    .await?;
                Ok(Session::Live(data))
            }
            Origin::Backup { mut repository, id } => {
                self.complete(&mut repository).await?;
                let location = repository.location.clone();
                with_repository(repository, reporter, move |repository| {
                    let (reader, mut json) = (Reader::open(&repository, &id)?, Vec::new());
                    reader.read(MANIFEST_FILE, &mut json)?;
                    let manifest: serde_json::Value = serde_json::from_slice(&json)?;
                    FORMAT.check(serde_json::from_value(manifest["format"].clone())?)?;
                    Ok(Session::Backup(
                        serde_json::from_value(manifest)?,
                        location,
                        Arc::new(reader),
                    ))
                })
                .await
            }
        }
    }

    async fn fill(&self, tar: Stream<Bytes>, node: &str) -> Result<(String, Lease<String>)> {
        let node = self.daemon.membership.node_daemon(node).await?;
        let replica = Lease::acquire(node.create_replica().await?).await?;
        // The receiver sees only a broken stream.
        let cause = Arc::new(Mutex::new(None));
        let seen = cause.clone();
        let filled = node
            .fill_replica(
                &replica.value,
                Box::pin(tar.inspect_err(move |error| *seen.lock() = Some(error.clone()))),
            )
            .await;
        cause.lock().take().map_or(filled, Err)?;
        Ok((replica.value.clone(), replica))
    }
}

#[async_trait]
impl Backups for Service {
    async fn policies(&self) -> Result<Vec<PolicyStatus>> {
        let unreadable = |error: Error| PolicyStatus {
            subject: "unknown".into(),
            error: Some(error.to_string()),
            ..PolicyStatus::default()
        };
        let records = self.policies.list().await?.into_iter();
        let mut all = Vec::from_iter(records.map(|record| {
            record.map_or_else(unreadable, |record| record.status(self.daemon.clock.now()))
        }));
        all.sort_by(|a, b| a.subject.cmp(&b.subject));
        Ok(all)
    }

    async fn policy(&self, subject: &str) -> Result<Option<Policy>> {
        Ok(self
            .policies
            .get(subject)
            .await?
            .map(|record| record.policy))
    }

    async fn set_policy(&self, mut policy: Policy) -> Result<()> {
        policy
            .schedule
            .as_deref()
            .map(str::parse::<Schedule>)
            .transpose()
            .context(|| "invalid schedule")?;
        self.complete(&mut policy.repository).await?;
        let (subject, on_cluster, node, now) = (
            policy.scope.subject(),
            policy.scope.is_on_cluster(),
            self.owner(&policy).await?,
            self.daemon.clock.now(),
        );
        // A project keeps its status when it moves between the host and the cluster.
        let moved = self.policies.get(&subject).await?;
        self.policies
            .update(&subject, on_cluster, &|stored| {
                let new = Record {
                    policy: policy.clone(),
                    node: node.clone(),
                    since: now,
                    attempted: None,
                    succeeded: None,
                    error: None,
                };
                Some(
                    match stored
                        .or_else(|| moved.clone())
                        .filter(|old| old.policy.repository.location == policy.repository.location)
                    {
                        Some(old) => Record {
                            since: if old.policy.schedule == policy.schedule {
                                old.since
                            } else {
                                now
                            },
                            policy: new.policy,
                            node: new.node,
                            ..old
                        },
                        None => new,
                    },
                )
            })
            .await?;
        self.changed.notify_one();
        self.policies.remove(&subject, !on_cluster).await
    }

    async fn remove_policy(&self, subject: &str) -> Result<()> {
        self.policies.remove(subject, false).await?;
        self.policies.remove(subject, true).await
    }

    async fn create(&self, mut policy: Policy) -> Result<Stream<Event>> {
        self.complete(&mut policy.repository).await?;
        if let Some(owner) = self.owner(&policy).await?
            && owner != self.daemon.manager().await?.name
        {
            return Err(Error::conflict(format!(
                "repository {} is a directory on manager {owner}: run the command there",
                policy.repository.location
            )));
        }
        let this = self.clone();
        Ok(progress::spawn(|reporter| async move {
            Ok((this.back_up(&policy, true, &reporter).await?.id, ()))
        }))
    }

    async fn list(&self, mut repository: backup::Repository) -> Result<Vec<Backup>> {
        self.complete(&mut repository).await?;
        with_repository(repository, Reporter::default(), |repository| {
            repository.list()
        })
        .await
    }

    async fn check(
        &self,
        mut repository: backup::Repository,
        read_data: bool,
    ) -> Result<Stream<Event>> {
        self.complete(&mut repository).await?;
        let this = self.clone();
        Ok(progress::spawn(|reporter| async move {
            let _guard = this.lock(&repository.location, &reporter).await;
            with_repository(repository, reporter, move |repository| {
                repository.check(read_data)
            })
            .await?;
            Ok((String::new(), ()))
        }))
    }

    async fn locate(&self, scope: Scope) -> Result<Vec<Item>> {
        let Scope::Project(project) = scope else {
            return Ok(Vec::new());
        };
        ProjectState::read(&self.daemon, &project)
            .await?
            .paths()
            .await
    }

    async fn open(&self, origin: Origin) -> Result<Stream<Event>> {
        let this = self.clone();
        Ok(progress::spawn(|reporter| async move {
            let (id, session) = (
                Id::random().to_string(),
                Arc::new(this.open_session(origin, reporter).await?),
            );
            let mut sessions = this.sessions.lock();
            sessions.retain(|_, session| session.strong_count() > 0);
            sessions.insert(id.clone(), Arc::downgrade(&session));
            Ok((id, session))
        }))
    }

    async fn manifest(&self, session: &str) -> Result<Manifest> {
        Ok(self.session(session)?.manifest().clone())
    }

    async fn read(&self, session: &str, item: usize) -> Result<Stream<Bytes>> {
        let session = self.session(session)?;
        let path = session
            .manifest()
            .items
            .get(item)
            .ok_or_else(|| Error::invalid(format!("the backup has no item {item}")))?
            .path
            .clone();
        match &*session {
            Session::Live(data) => data.read(&self.daemon, item).await,
            Session::Backup(_, _, reader) => {
                let reader = reader.clone();
                let read = move |mut out| {
                    reader.read(&path, &mut out).inspect_err(
                        |error| tracing::warn!(%error, "cannot read {path} from a backup"),
                    )
                };
                Ok(pipe::tar_stream(|out| pipe::drain(out, read)))
            }
        }
    }

    async fn stage(&self, session: &str, item: usize, node: &str) -> Result<Stream<Event>> {
        let (this, node, tar) = (
            self.clone(),
            node.to_owned(),
            self.read(session, item).await?,
        );
        Ok(progress::spawn(|reporter| async move {
            let tar = tar.map(move |part| {
                reporter
                    .check_cancelled()
                    .and(part)
                    .inspect(|part| reporter.inc(part.len() as u64))
            });
            this.fill(Box::pin(tar), &node).await
        }))
    }

    async fn stage_archive(&self, tar: Stream<Bytes>, node: &str) -> Result<Stream<Event>> {
        let (id, replica) = self.fill(tar, node).await?;
        Ok(orc_host::stream::lease(Event::Done(id), replica))
    }

    async fn install(&self, node: &str, replica: &str, destination: Destination) -> Result<()> {
        let sessions = Vec::from_iter(self.sessions.lock().values().filter_map(Weak::upgrade));
        for session in sessions {
            if let Session::Backup(_, location, _) = &*session {
                check_outside(&self.daemon, location, &destination.source).await?;
            }
        }
        self.daemon
            .membership
            .node_daemon(node)
            .await?
            .install_replica(replica, &destination)
            .await
    }
}
