//! What the daemon's jobs need from its process, and what its projects keep in use.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::{StreamExt, stream};
use orc_base::{Context, Name, Result, fs};
use orc_compose::model::Project;
use orc_compose::model::paths::Answers;
use orc_compose::record::FileRevision;
use orc_compose::state::labels::PROJECT;
use orc_docker_api::Client;
use orc_docker_api::projects::Caller;
use orc_docker_api::storage::Storage;
use orc_engine::Engine;
use orc_host::container::ContainerFilter;
use orc_host::storage::in_use::References;
use orc_host::stream::{Stream, lease};
use orc_kube::Objects;
use orc_projects::{Platform, Work};
use orc_records::{Daemon, Document, ProjectRecords};

/// Only what a job touches is resident, and is returned when its thread ends.
const STACK_BYTES: usize = 32 << 20;

/// How long a lock waits for operations that a dead client started, so that a stuck operation cannot block
/// the project.
const IN_FLIGHT_TIMEOUT: Duration = Duration::from_secs(30);

/// A cluster may take that long to elect a leader.
const RESUME_ATTEMPTS: usize = 30;
const RESUME_DELAY: Duration = Duration::from_secs(2);

pub(super) struct Process {
    pub(super) daemon: Arc<Daemon>,
    pub(super) storage: Arc<dyn Storage>,
}

#[async_trait]
impl Platform for Process {
    fn spawn(&self, work: Work) -> Result<()> {
        // What the job spawns runs on the daemon's runtime, and outlives it.
        let runtime = tokio::runtime::Handle::current();
        let thread = std::thread::Builder::new()
            .name("job".into())
            .stack_size(STACK_BYTES);
        thread
            .spawn(move || runtime.block_on(work()))
            .map(drop)
            .context(|| "start a job")
    }

    async fn directory_identity(&self, path: &Path) -> Result<Option<(u64, u64)>> {
        self.storage.directory_identity(path).await
    }

    fn mounted(&self, project: &Project) -> (Answers, BTreeMap<PathBuf, FileRevision>) {
        orc_deploy::submit::gather::mounted(project)
    }

    async fn objects(&self) -> Result<Arc<dyn Objects>> {
        (self.daemon.objects)().await
    }

    async fn editor(&self, namespace: &str) -> Result<Caller> {
        let client = Arc::new(
            orc_deploy::scoped::dial::as_editor(&*self.daemon.membership, namespace).await?,
        );
        Ok(Caller {
            host: client.clone(),
            backups: Some(client.backups()),
            membership: client,
            sources: None,
            snapshots: None,
            tenant: None,
        })
    }
}

/// Finishes or goes on judging the releases that this daemon had in hand when it stopped.
pub(super) async fn resume(daemon: Arc<Daemon>) {
    let files = fs::list(&daemon.data_root.join(Document::Record.directory())).unwrap_or_default();
    let mut open = Vec::from_iter(files.iter().filter_map(|file| file.file_stem()?.to_str()));
    let Ok(client) = Client::connect(&daemon.socket).await else {
        return;
    };
    for _ in 0..RESUME_ATTEMPTS {
        for name in std::mem::take(&mut open) {
            if let Ok(record) = daemon.project_record(name, false).await
                && let Err(error) = orc_projects::resume::start(&client, name, &record).await
            {
                tracing::debug!(%error, project = name, "cannot resume the deployment yet");
                open.push(name);
            }
        }
        if open.is_empty() {
            return;
        }
        tokio::time::sleep(RESUME_DELAY).await;
    }
}

/// See [`orc_records::Copies::lock`].
pub(super) fn lock(engine: &Arc<Engine>, project: &Name) -> Stream<bool> {
    let lock = engine.project_lock(project.as_str());
    let busy = lock.try_lock().is_err().then_some(Ok(false));
    let (engine, project) = (Arc::clone(engine), project.clone());
    let held = stream::once(async move {
        let guard = lock.lock_owned().await;
        let finished = engine.wait_for_project(project.as_str());
        let _ = tokio::time::timeout(IN_FLIGHT_TIMEOUT, finished).await;
        lease(true, guard)
    });
    Box::pin(stream::iter(busy).chain(held.flatten()))
}

/// Adds the objects used by projects that have a container or a journal. A record survives `down`, but then holds no
/// references.
pub(super) async fn add_references(
    daemon: &Arc<Daemon>,
    references: &mut References,
) -> Result<()> {
    let mut projects: BTreeSet<Name> = BTreeSet::new();
    for container in daemon
        .host
        .list_containers(&ContainerFilter::everything())
        .await?
    {
        projects.extend(
            container
                .spec
                .labels
                .get(PROJECT)
                .and_then(|name| name.parse::<Name>().ok()),
        );
    }
    for file in fs::list(&daemon.data_root.join(Document::Journal.directory()))? {
        projects.extend(
            file.file_stem()
                .and_then(|name| name.to_str()?.parse::<Name>().ok()),
        );
    }
    let copies = ProjectRecords::new(daemon).host;
    for project in &projects {
        references.add_history(&copies.read(Document::Record, project.as_str()).await?);
        references.add_handover(&copies.read(Document::Journal, project.as_str()).await?);
    }
    Ok(())
}
