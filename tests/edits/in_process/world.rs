//! The system under test: a user's connection to a daemon, and what its nodes run.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::FutureExt as _;
use orc_base::clock::SystemClock;
use orc_base::{Clock, Error, Result, Time};
use orc_compose::job::request::ClientSettings;
use orc_compose::model::Project;
use orc_compose::model::paths::Answers;
use orc_compose::record::{FileRevision, Location, Record};
use orc_compose::state::deployed::Deployed;
use orc_compose::state::labels;
use orc_deploy::connection::Connection;
use orc_docker_api::projects::{Caller, Projects};
use orc_docker_api::storage::Storage;
use orc_docker_api::{Client, sources};
use orc_edits::{ClusterSystem, Command, Seen, System};
use orc_host::backup::Backups;
use orc_host::container::{ContainerFilter, ContainerSpec, Mount};
use orc_host::fake::cluster::FakeCluster;
use orc_host::image::Credentials;
use orc_host::swarm::{Membership, TaskState};
use orc_host::volume::snapshot::Source;
use orc_host::{Containers as _, Host};
use orc_kube::Objects;
use orc_projects::{Platform, Work};
use orc_records::{Copies, Document};
use tokio::task::LocalSet;
use tokio_util::sync::CancellationToken;

use crate::disk::Disk;
use crate::editor::{ADMINISTRATOR, EDITOR};
use crate::membership::Cluster;

#[derive(Clone)]
pub(crate) struct Link {
    pub(crate) host: Arc<dyn Host>,
    pub(crate) membership: Arc<dyn Membership>,
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) projects: Arc<dyn Projects>,
    pub(crate) backups: Option<Arc<dyn Backups>>,
    pub(crate) objects: Option<Arc<dyn Objects>>,
    pub(crate) namespace: Option<String>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl Link {
    pub(crate) fn new(client: Client, namespace: Option<&str>, clock: Arc<dyn Clock>) -> Self {
        let client = Arc::new(client);
        Self {
            host: client.clone(),
            membership: client.clone(),
            storage: client.clone(),
            backups: Some(client.backups()),
            projects: client,
            objects: None,
            namespace: namespace.map(str::to_owned),
            clock,
        }
    }
}

#[async_trait(?Send)]
impl Connection for Link {
    async fn host(&self) -> Result<Arc<dyn Host>> {
        Ok(self.host.clone())
    }
    async fn membership(&self) -> Result<Arc<dyn Membership>> {
        Ok(self.membership.clone())
    }
    async fn projects(&self) -> Result<Arc<dyn Projects>> {
        Ok(self.projects.clone())
    }
    async fn objects(&self) -> Result<Arc<dyn Objects>> {
        self.objects
            .clone()
            .ok_or_else(|| Error::denied("it has no Kubernetes API"))
    }
    async fn settings(&self) -> Result<ClientSettings> {
        Ok(ClientSettings::default())
    }
    async fn is_remote(&self) -> Result<bool> {
        Ok(self.namespace.is_some())
    }
    async fn storage(&self) -> Result<Arc<dyn Storage>> {
        Ok(self.storage.clone())
    }
    async fn backups(&self) -> Result<Arc<dyn Backups>> {
        self.backups
            .clone()
            .ok_or_else(|| Error::denied("it has no backups"))
    }
    async fn credentials(&self, _: &str) -> Option<Credentials> {
        None
    }
    fn namespace(&self) -> Result<Option<String>> {
        Ok(self.namespace.clone())
    }
    fn now(&self) -> Time {
        self.clock.now()
    }
}

/// The manager's daemon. It has either a `fake` or a real `cluster`.
pub(crate) struct Process {
    pub(crate) disk: Arc<Disk>,
    pub(crate) fake: Option<FakeCluster>,
    pub(crate) cluster: OnceLock<Weak<Cluster>>,
    /// Each job has a clone of it.
    pub(crate) jobs: Arc<parking_lot::Mutex<CancellationToken>>,
}

impl Process {
    pub(crate) fn cluster(&self) -> Option<Arc<Cluster>> {
        self.cluster.get()?.upgrade()
    }
}

thread_local! {
    /// Their futures are not `Send`, and some are submitted by tasks that are.
    static JOBS: RefCell<Option<tokio::sync::mpsc::UnboundedSender<Work>>> = const { RefCell::new(None) };
}

#[async_trait]
impl Platform for Process {
    fn spawn(&self, work: Work) -> Result<()> {
        let (disk, fake, jobs) = (self.disk.clone(), self.fake.clone(), self.jobs.clone());
        // An update waits for each new container, which is when the old one may still run.
        let checked: Work = Box::new(move || {
            let (job, stop) = (work(), jobs.lock().clone());
            let mut job = Box::pin(async move {
                let _alive = jobs;
                stop.run_until_cancelled(job).await;
            });
            Box::pin(std::future::poll_fn(move |context| {
                let state = job.as_mut().poll(context);
                let check = disk.mounts.update(&disk.host, fake.as_ref());
                tokio::task::unconstrained(check)
                    .now_or_never()
                    .expect("the fakes answer at once");
                state
            }))
        });
        let sent = JOBS.with_borrow(|jobs| jobs.as_ref()?.send(checked).ok());
        sent.ok_or_else(|| Error::internal("the world has ended"))
    }

    async fn directory_identity(&self, path: &Path) -> Result<Option<(u64, u64)>> {
        self.disk.directory_identity(path).await
    }

    fn mounted(&self, project: &Project) -> (Answers, BTreeMap<PathBuf, FileRevision>) {
        orc_deploy::submit::gather::mounted(project)
    }

    async fn objects(&self) -> Result<Arc<dyn Objects>> {
        Ok(self
            .cluster()
            .ok_or_else(|| Error::unavailable("the cluster is a fake"))?
            .objects
            .clone())
    }

    async fn editor(&self, _: &str) -> Result<Caller> {
        let Link {
            host,
            membership,
            backups,
            ..
        } = self
            .cluster()
            .expect("a real cluster")
            .session(ADMINISTRATOR);
        Ok(Caller {
            host,
            membership,
            backups,
            sources: None,
            snapshots: None,
            tenant: None,
        })
    }
}

pub(crate) struct World {
    jobs: LocalSet,
    runtime: tokio::runtime::Runtime,
    pub(crate) root: tempfile::TempDir,
    pub(crate) admin: Link,
    pub(crate) editor: Option<Link>,
    pub(crate) process: Arc<Process>,
    pub(crate) copies: Arc<dyn Copies>,
    pub(crate) deployed: RefCell<Option<sources::Deployed>>,
}

/// A running container or task.
pub(crate) struct Replica {
    service: String,
    node: Arc<Disk>,
    spec: ContainerSpec,
    port: Option<u16>,
}

impl Replica {
    pub(crate) fn version(&self) -> u32 {
        let value = self
            .spec
            .env
            .iter()
            .find_map(|entry| entry.strip_prefix("V="));
        value
            .and_then(|value| value.parse().ok())
            .expect("a version")
    }
}

impl World {
    pub(crate) fn new(
        start: impl AsyncFnOnce(&Path) -> Result<(Link, Arc<Process>, Arc<dyn Copies>)>,
    ) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .build();
        let (runtime, jobs) = (runtime.expect("start a runtime"), LocalSet::new());
        let (sender, mut submitted) = tokio::sync::mpsc::unbounded_channel::<Work>();
        JOBS.set(Some(sender));
        jobs.spawn_local(async move {
            while let Some(work) = submitted.recv().await {
                tokio::task::spawn_local(work());
            }
        });
        let root = tempfile::tempdir().expect("create a directory");
        let (admin, process, copies) = jobs
            .block_on(&runtime, start(root.path()))
            .expect("start the daemon");
        Self {
            jobs,
            runtime,
            root,
            admin,
            editor: None,
            process,
            copies,
            deployed: RefCell::default(),
        }
    }

    pub(crate) fn block_on<T>(&self, work: impl Future<Output = T>) -> T {
        self.jobs.block_on(&self.runtime, Box::pin(work))
    }

    fn disks(&self) -> Vec<Arc<Disk>> {
        self.process.cluster().map_or_else(
            || vec![self.process.disk.clone()],
            |cluster| cluster.disks.values().cloned().collect(),
        )
    }

    /// All that runs on either target.
    pub(crate) async fn replicas(&self) -> Result<Vec<Replica>> {
        let (manager, cluster, mut all) = (&self.process.disk, self.process.cluster(), Vec::new());
        for container in manager
            .host
            .list_containers(&ContainerFilter::default())
            .await?
        {
            let spec = container.spec;
            let port = spec
                .ports
                .first()
                .and_then(|binding| Some(binding.host_ports?.0));
            all.extend(spec.sandbox.is_none().then(|| Replica {
                service: container.labels[labels::SERVICE].clone(),
                node: manager.clone(),
                spec,
                port,
            }));
        }
        let deployed = match &cluster {
            Some(cluster) => Deployed::read(&*cluster.swarm, "shop").await?,
            None => {
                Deployed::read(self.process.fake.as_ref().expect("a fake cluster"), "shop").await?
            }
        };
        for service in &deployed.services {
            let port = service.ports.first().and_then(|port| port.published);
            for task in deployed.active_tasks(service).filter(|task| {
                task.state >= TaskState::Starting && task.desired != TaskState::Shutdown
            }) {
                let found = match &cluster {
                    Some(cluster) => cluster.container_of(task).await,
                    None => Some((manager.clone(), task.spec.container.clone())),
                };
                let service = deployed.key(&service.spec.name).to_owned();
                all.extend(found.map(|(node, spec)| Replica {
                    service,
                    node,
                    spec,
                    port,
                }));
            }
        }
        Ok(all)
    }

    async fn read_and_append(&self, row: u32) -> Result<BTreeMap<String, Seen>> {
        let (mut all, mut files) = (BTreeMap::<String, Seen>::new(), BTreeMap::new());
        for replica in self.replicas().await? {
            let source = match replica
                .spec
                .mounts
                .iter()
                .find(|mount| mount.target() == "/data")
            {
                Some(Mount::Bind { source, .. }) => Some(Source::Path(source.clone())),
                Some(Mount::Volume { name, subpath, .. }) => Some(Source::Volume {
                    name: name.clone(),
                    subpath: subpath.clone().unwrap_or_default(),
                }),
                _ => None,
            };
            let mut text = String::new();
            if let Some(source) = source {
                let directory = replica.node.directory(&source).await?;
                text = std::fs::read_to_string(directory.join("rows")).unwrap_or_default();
                files.insert(directory, text.clone());
            }
            let found = Seen {
                version: replica.version(),
                replicas: all.get(&replica.service).map_or(0, |seen| seen.replicas),
                port: replica.port,
                rows: text
                    .lines()
                    .map(|line| line.parse().expect("a row"))
                    .collect(),
            };
            let seen = all.entry(replica.service).or_insert(found.clone());
            // Replicas that differ count for nothing.
            seen.replicas = if *seen == found { seen.replicas + 1 } else { 0 };
        }
        for (directory, text) in files {
            std::fs::create_dir_all(&directory)?;
            std::fs::write(directory.join("rows"), format!("{text}{row}\n"))?;
        }
        // The directories exist only now.
        for disk in self.disks() {
            disk.mounts
                .update(&disk.host, self.process.fake.as_ref())
                .await;
        }
        Ok(all)
    }

    /// Returns the result, and the notes followed by the error.
    fn with_notes<T>(&self, work: impl Future<Output = Result<T>>) -> (Option<T>, String) {
        let limited = async {
            tokio::time::timeout(Duration::from_hours(2), work)
                .await
                .expect("every command ends")
        };
        match self.block_on(orc_terminal::out::collect_notes(limited)) {
            (Ok(value), notes) => (Some(value), notes),
            (Err(error), notes) => (None, format!("{notes}{error}")),
        }
    }
}

impl System for World {
    const IS_LAB: bool = false;

    fn root(&self) -> String {
        self.root.path().join("home").display().to_string()
    }

    fn rename(&mut self, from: &str, to: &str) {
        std::fs::rename(from, to).expect("rename the directory");
    }

    fn execute(&mut self, directory: &str, file: &str, command: &Command) -> (bool, String) {
        let (result, notes) = self.with_notes(self.run(directory.as_ref(), file, command));
        if let Some(text) = self
            .disks()
            .iter()
            .find_map(|disk| disk.mounts.violation.lock().take())
        {
            panic!("{file}{command:?}\n{text}");
        }
        (result.is_some(), notes)
    }

    fn observe(&mut self, row: u32) -> BTreeMap<String, Seen> {
        self.block_on(async {
            if let Some(cluster) = self.process.cluster() {
                cluster.settle().await;
            }
            self.read_and_append(row)
                .await
                .expect("observe the project")
        })
    }

    fn good_versions(&mut self) -> Vec<(String, u32)> {
        let record = self
            .block_on(self.copies.read(Document::Record, "shop"))
            .and_then(Record::from_json)
            .expect("read the record");
        // Each was checked when it was the newest.
        let file = record
            .good()
            .next()
            .map(|revision| revision.file().expect("a Compose file"))
            .unwrap_or_default();
        let services = file["services"].as_object().into_iter().flatten();
        services
            .filter_map(|(name, service)| {
                Some((
                    name.clone(),
                    service["environment"]["V"].as_str()?.parse().ok()?,
                ))
            })
            .collect()
    }
}

impl ClusterSystem for World {
    fn backups(&mut self) -> BTreeSet<String> {
        let all = self.block_on(self.list_backups()).unwrap_or_default();
        all.into_iter().map(|backup| backup.id).collect()
    }

    fn read_backup(&mut self, id: &str) -> orc_edits::Contents {
        let (found, notes) = self.with_notes(self.rows_of_backup(id));
        found.expect(&notes)
    }

    fn repository(&self) -> (String, String) {
        let path = |name| self.root.path().join(name).display().to_string();
        std::fs::write(path("password"), "correct horse battery staple")
            .expect("write the password");
        (path("repository"), path("password"))
    }

    fn use_kubeconfig(&mut self, is_used: bool) {
        let cluster = self.process.cluster().expect("a real cluster");
        self.block_on(cluster.grant_edit()).expect("bind the role");
        self.editor = is_used.then(|| cluster.session(EDITOR));
    }

    fn has_author(&mut self) -> bool {
        let record = self.block_on(self.admin.projects.record("shop", Location::Cluster));
        let latest = record.expect("read the record").revisions.pop();
        latest.expect("a revision").author.is_some()
    }

    fn back_up(&mut self) -> Result<String, String> {
        let (id, notes) = self.with_notes(self.create_backup());
        id.ok_or(notes)
    }

    fn restore(&mut self, _: &str, id: &str) -> Result<(), String> {
        let (done, notes) = self.with_notes(self.restore_backup(id));
        done.ok_or(notes)
    }
}

/// Advances only when all tasks are idle, and by a microsecond for each reading, so that no two things happen at once.
pub(crate) struct PausedClock(tokio::time::Instant, Time, AtomicU64);

impl PausedClock {
    pub(crate) fn start() -> Arc<dyn Clock> {
        Arc::new(Self(
            tokio::time::Instant::now(),
            SystemClock.now(),
            AtomicU64::default(),
        ))
    }
}

impl Clock for PausedClock {
    fn now(&self) -> Time {
        self.1
            .plus(self.0.elapsed() + Duration::from_micros(self.2.fetch_add(1, Ordering::Relaxed)))
    }
}
