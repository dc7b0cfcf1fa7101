//! Implements [`Backups`].

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::{StreamExt, TryStreamExt};
use orc_archive::pipe;
use orc_base::schedule::Schedule;
use orc_base::task::blocking;
use orc_base::{Context, Error, Id, Kind, Result};
use orc_host::backup::{
    self, Backup, Backups, Deployment, Event, Item, Location, Manifest, Origin, Policy,
    PolicyStatus, Removal, Scope,
};
use orc_host::journal::Access;
use orc_host::stream::{Bytes, Lease, Stream};
use orc_host::volume::snapshot::Destination;
use orc_records::{Daemon, Records};
use parking_lot::Mutex;
use rustic_core::RusticProgress as _;
use tokio::sync::{Notify, OnceCell};

use crate::create::{Creation, check_outside, same_disk_warning};
use crate::deployments::Deployments;
use crate::inventory::project::ProjectState;
use crate::live::{FORMAT, LiveData, MANIFEST_FILE};
use crate::policies::Record;
use crate::progress::{self, Reporter};
use crate::restic::lock::{Holder, STALE_AGE};
use crate::restic::reader::Reader;
use crate::restic::repository::Repository;
use crate::restic::writer::Author;
use crate::secrets::Policies;
use crate::{hooks, secrets};

const PROBE_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns the variable that gives a project's scheduled verification its SOPS key.
type KeyLookup = Arc<
    dyn Fn(String) -> futures_util::future::BoxFuture<'static, Option<(&'static str, String)>>
        + Send
        + Sync,
>;

#[derive(Clone)]
pub struct Service {
    pub(crate) daemon: Arc<Daemon>,
    pub(crate) policies: Arc<Policies>,
    pub(crate) deployments: Arc<Deployments>,
    pub(crate) sops_key: KeyLookup,
    pub(crate) changed: Arc<Notify>,
    hooks_finished: Arc<OnceCell<()>>,
    sessions: Arc<Mutex<BTreeMap<String, Weak<Session>>>>,
    /// Backups and checks of one repository take turns.
    locks: Arc<Mutex<BTreeMap<Location, Arc<tokio::sync::Mutex<()>>>>>,
}

enum Session {
    /// The flag is set for a verification, which leaves the project alone.
    Backup(Manifest, Location, Arc<Reader>, bool),
    Live(LiveData),
}

impl Session {
    fn manifest(&self) -> &Manifest {
        match self {
            Self::Backup(manifest, ..) | Self::Live(LiveData { manifest, .. }) => manifest,
        }
    }
}

impl Service {
    pub fn new(daemon: Arc<Daemon>, sops_key: KeyLookup) -> Self {
        Self {
            policies: Arc::new(Policies(Records::new(daemon.clone()))),
            deployments: Arc::new(Deployments(Records::new(daemon.clone()))),
            daemon,
            sops_key,
            changed: Arc::default(),
            hooks_finished: Arc::default(),
            sessions: Arc::default(),
            locks: Arc::default(),
        }
    }

    async fn with_repository<T: Send + 'static>(
        &self,
        mut settings: backup::Repository,
        reporter: Reporter,
        work: impl FnOnce(Repository) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.policies.complete_repository(&mut settings).await?;
        let holder = Holder::of(&self.daemon).await?;
        blocking(move || {
            Repository::open(&settings, false, holder, reporter)
                .and_then(|repository| {
                    let result = work(repository.clone())?;
                    repository.check_locks_removed().map(|()| result)
                })
                .context(|| format!("repository {}", settings.location))
        })
        .await
    }

    /// Comes before the first snapshot.
    pub(crate) async fn finish_pending_hooks(&self) {
        self.hooks_finished
            .get_or_init(|| hooks::finish_pending(&self.daemon))
            .await;
    }

    pub(crate) async fn pause_reason(&self, record: &Record) -> Option<String> {
        let deployment = self
            .deployments
            .read(&record.policy.scope.subject())
            .await
            .ok()?;
        Some(
            deployment
                .check_writable(&record.policy.repository.location, &[])
                .err()?
                .to_string(),
        )
    }

    /// Whether it is that of a project which was removed with its volumes, or which had no data.
    pub(crate) async fn is_idle(&self, record: &Record) -> bool {
        let Scope::Project(project) = &record.policy.scope else {
            return false;
        };
        let is_idle = async {
            let stored = self
                .daemon
                .project_record(&project.name, project.cluster)
                .await?;
            let has_data = stored.location.is_some()
                && !(stored.data.mounts.is_empty() && stored.data.anonymous.is_empty());
            Ok::<_, Error>(
                stored.updated.is_some()
                    && !has_data
                    && !ProjectState::read(&self.daemon, project)
                        .await?
                        .has_services_or_volumes(),
            )
        };
        orc_compose::state::target::optional(is_idle)
            .await
            .unwrap_or(false)
    }

    /// A backup would then hold a mix of old and new data, and its retention could remove the one being read.
    pub(crate) fn is_being_restored(&self, subject: &str) -> bool {
        let sessions = self.sessions.lock();
        sessions.values().filter_map(Weak::upgrade).any(|session| matches!(&*session, Session::Backup(manifest, .., false) if manifest.scope.subject() == subject))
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

    pub(crate) async fn back_up(
        &self,
        policy: &Policy,
        is_manual: bool,
        reporter: &Reporter,
    ) -> Result<Backup> {
        let (daemon, location, subject) = (
            &*self.daemon,
            &policy.repository.location,
            policy.scope.subject(),
        );
        self.finish_pending_hooks().await;
        let (_guard, started) = (
            self.lock(location, reporter).await,
            Some(daemon.clock.now()),
        );
        let deployment = self.deployments.register(&policy.scope).await?;
        deployment.check_writable(location, &[])?;
        // Any manager may make the backups of a cluster.
        let host = if policy.scope.is_on_cluster() {
            backup::cluster_origin(&daemon.manager().await?.cluster)
        } else {
            Holder::of(daemon).await?.hostname
        };
        // A repository that has disappeared, as with an unmounted disk, is an error and not a new start.
        let stored = self
            .policies
            .get(&subject)
            .await?
            .filter(|stored| stored.policy.repository.location == *location);
        let may_create = stored
            .as_ref()
            .is_none_or(|stored| stored.succeeded.is_none());
        if stored.is_none()
            && let Some(warning) = same_disk_warning(daemon, location).await
        {
            reporter.warn(warning);
        }
        self.record(policy, &|record| record.attempted = started)
            .await;
        let author = Author {
            deployment,
            host,
            location: location.clone(),
            is_manual,
        };
        let result = Creation {
            daemon: &self.daemon,
            deployments: &self.deployments,
            policy,
            reporter,
            author,
        }
        .run(may_create)
        .await;
        self.record(policy, &|record| match &result {
            Ok((_, missing)) => {
                (record.succeeded, record.error, record.missing) = (started, None, missing.clone());
            }
            Err(_) if reporter.check_cancelled().is_err() => {}
            Err(error) => record.error = Some(error.to_string()),
        })
        .await;
        Ok(result
            .context(|| format!("back up {subject} to {location}"))?
            .0)
    }

    /// Updates the stored policy, if it has the same repository. A full disk must not prevent the backup.
    pub(crate) async fn record(&self, policy: &Policy, change: &(dyn Fn(&mut Record) + Sync)) {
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
                mut scope,
                freeze_timeout,
                host_paths,
                left_out,
            } => {
                self.policies.complete_scope(&mut scope).await?;
                self.deployments
                    .read(&scope.subject())
                    .await?
                    .check(Access::Copy)?;
                self.finish_pending_hooks().await;
                let mut data =
                    LiveData::find(&self.daemon, &scope, host_paths, &left_out, &reporter)
                        .await
                        .context(|| scope.subject())?;
                data.capture(&self.daemon, None, freeze_timeout, &reporter)
                    .await?;
                Ok(Session::Live(data))
            }
            Origin::Backup {
                repository,
                id,
                needs_bytes,
            } => {
                if let Some(bytes) = needs_bytes {
                    orc_snapshot::check_space(std::fs::File::open(&self.daemon.data_root)?, bytes)?;
                }
                let location = repository.location.clone();
                self.with_repository(repository, reporter, move |repository| {
                    let (reader, mut json) = (Reader::open(&repository, &id)?, Vec::new());
                    reader.read(MANIFEST_FILE, &mut json)?;
                    let manifest: serde_json::Value = serde_json::from_slice(&json)?;
                    FORMAT.check(serde_json::from_value(manifest["format"].clone())?)?;
                    Ok(Session::Backup(
                        serde_json::from_value(manifest)?,
                        location,
                        Arc::new(reader),
                        needs_bytes.is_some(),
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
        let (deployments, mut all) = (self.deployments.list().await?, Vec::new());
        for record in self.policies.list().await? {
            all.push(match record {
                Ok(record) => {
                    let status = record.status(self.daemon.clock.now());
                    let paused = self.pause_reason(&record).await;
                    let verification = self.deployments.read(&status.subject).await?.verification;
                    let is_idle = self.is_idle(&record).await;
                    PolicyStatus {
                        is_idle,
                        last_verified: verification.succeeded,
                        verify_error: verification.error,
                        next: status.next.filter(|_| paused.is_none() && !is_idle),
                        paused,
                        ..status
                    }
                }
                Err(error) => unreadable(error),
            });
        }
        for deployment in deployments {
            match deployment {
        Ok(deployment) if deployment.is_scheduled && all.iter().all(|status| status.subject != deployment.subject) => all.push(PolicyStatus {
            subject: deployment.subject,
            cluster: deployment.cluster,
            error: Some("its backup settings are lost: run `orc up`, or `orc backup unschedule`".into()),
            ..PolicyStatus::default()
        }),
        deployment => all.extend(deployment.err().map(unreadable)),
    }
        }
        all.sort_by(|a, b| a.subject.cmp(&b.subject));
        Ok(all)
    }

    async fn policy(&self, subject: &str) -> Result<Option<Policy>> {
        Ok(self
            .policies
            .get(subject)
            .await?
            .map(|record| secrets::redact(record.policy)))
    }

    async fn set_policy(&self, mut policy: Policy) -> Result<()> {
        policy
            .schedule
            .as_deref()
            .map(str::parse::<Schedule>)
            .transpose()
            .context(|| "invalid schedule")?;
        self.policies.complete(&mut policy).await?;
        let (subject, on_cluster, node, now) = (
            policy.scope.subject(),
            policy.scope.is_on_cluster(),
            self.owner(&policy).await?,
            self.daemon.clock.now(),
        );
        policy.keeps_exactly = false;
        let deployment = self.deployments.register(&policy.scope).await?;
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
                    continues: false,
                    missing: Vec::new(),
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
                            // New settings are tried at once.
                            attempted: old
                                .attempted
                                .filter(|_| old.policy.repository == policy.repository),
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
        self.policies.remove(&subject, !on_cluster).await?;
        self.deployments
            .set_scheduled(deployment, policy.schedule.is_some())
            .await
    }

    async fn remove_policy(&self, subject: &str) -> Result<()> {
        self.deployments
            .set_scheduled(self.deployments.read(subject).await?, false)
            .await?;
        self.policies.remove(subject, false).await?;
        self.policies.remove(subject, true).await
    }

    async fn probe(&self, mut policy: Policy) -> Result<Vec<String>> {
        self.policies.complete(&mut policy).await?;
        let subject = policy.scope.subject();
        if self
            .policies
            .get(&subject)
            .await?
            .is_some_and(|stored| stored.policy.repository == policy.repository)
        {
            return Ok(Vec::new());
        }
        let location = policy.repository.location.clone();
        let opened = self.with_repository(policy.repository, Reporter::default(), |_| Ok(()));
        match tokio::time::timeout(PROBE_TIMEOUT, opened).await {
            Ok(Err(error)) if error.kind() != Kind::NotFound => Err(error),
            Err(_) => Err(Error::timeout(format!(
                "repository {location} did not respond within {PROBE_TIMEOUT:?}"
            ))),
            Ok(_) => Ok(Vec::from_iter(
                same_disk_warning(&self.daemon, &location).await,
            )),
        }
    }

    async fn deployment(&self, subject: &str) -> Result<Deployment> {
        self.deployments.read(subject).await
    }

    async fn set_deployment(&self, deployment: Deployment) -> Result<()> {
        self.deployments.write(&deployment).await?;
        self.changed.notify_one();
        Ok(())
    }

    async fn prune(
        &self,
        repository: backup::Repository,
        removal: Removal,
    ) -> Result<Stream<Event>> {
        let this = self.clone();
        Ok(progress::spawn(|reporter| async move {
            let _guard = this.lock(&repository.location, &reporter).await;
            let deployment = match &removal {
                Removal::Expired { subject, .. } => this.deployments.read(subject).await?,
                Removal::Backups(_) => Deployment::default(),
            };
            let (location, now) = (repository.location.clone(), this.daemon.clock.now());
            let pruned = location.clone();
            let left = this
                .with_repository(repository, reporter, move |repository| {
                    match removal {
                        Removal::Backups(ids) => repository.remove(&ids)?,
                        Removal::Expired { retention, .. } => {
                            deployment.check_writable(&location, &repository.list()?)?;
                            repository.expire(&deployment, retention, now)?;
                        }
                    }
                    repository.prune(STALE_AGE)?;
                    repository.list()
                })
                .await?;
            for record in this.policies.list().await?.into_iter().flatten() {
                let subject = record.policy.scope.subject();
                if record.policy.repository.location == pruned
                    && record.succeeded.is_some()
                    && left.iter().all(|backup| backup.subject != subject)
                {
                    this.record(&record.policy, &|record| {
                        record.error =
                            Some("all its backups were removed: run `orc backup create`".into());
                    })
                    .await;
                }
            }
            Ok((String::new(), ()))
        }))
    }

    async fn create(&self, mut policy: Policy) -> Result<Stream<Event>> {
        self.policies.complete(&mut policy).await?;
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

    async fn list(&self, repository: backup::Repository) -> Result<Vec<Backup>> {
        self.with_repository(repository, Reporter::default(), |repository| {
            repository.list()
        })
        .await
    }

    async fn check(
        &self,
        repository: backup::Repository,
        read_data: bool,
    ) -> Result<Stream<Event>> {
        let this = self.clone();
        Ok(progress::spawn(|reporter| async move {
            let _guard = this.lock(&repository.location, &reporter).await;
            this.with_repository(repository, reporter, move |repository| {
                let (lock, result) = (repository.lock_for_reading(), repository.check(read_data));
                if let Some(lock) = lock {
                    lock.release();
                }
                result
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
            Session::Backup(_, _, reader, _) => {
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
            if let Session::Backup(_, location, ..) = &*session {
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
