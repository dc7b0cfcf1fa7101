//! Runs the sequences through the real commands, planner and record, on a fake engine and real directories.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use orc_base::clock::SystemClock;
use orc_base::{Clock, Error, Name, Result, Time};
use orc_compose::load::{LoadOptions, load};
use orc_compose::model::Project;
use orc_compose::plan::{Down, Up};
use orc_deploy::connection::Connection;
use orc_deploy::deploy::options::RunOptions;
use orc_deploy::deploy::{rollback, up};
use orc_deploy::target::{commands, select};
use orc_docker_api::storage::{MirrorUpdate, StagingDirectory, Storage};
use orc_edits::{Command, Seen, System};
use orc_host::Host;
use orc_host::container::{ContainerFilter, Mount};
use orc_host::fake::FakeHost;
use orc_host::fake::cluster::FakeCluster;
use orc_host::image::Credentials;
use orc_host::storage::in_use::References;
use orc_host::stream::{Bytes, Stream};
use orc_host::swarm::Membership;
use orc_host::volume::project_files::{AttachRequest, PathState, ProjectFiles};
use orc_terminal::progress::Mode;
use serde_json::Value;

/// A local daemon's record of the project, and its view of the file system.
#[derive(Default)]
struct Disk(Mutex<Value>);

fn unused<T>() -> Result<T> {
    Err(Error::internal("a local project does not need this"))
}

#[async_trait]
impl Storage for Disk {
    async fn history(&self, _: &Name) -> Result<Value> {
        Ok(self.0.lock().expect("lock").clone())
    }
    async fn set_history(&self, _: &Name, history: Value) -> Result<()> {
        *self.0.lock().expect("lock") = history;
        Ok(())
    }
    async fn lock_project(&self, _: &Name) -> Result<Stream<bool>> {
        Ok(Box::pin(futures_util::stream::iter([Ok(true)])))
    }
    async fn handover(&self, _: &Name) -> Result<Value> {
        Ok(Value::Null)
    }
    async fn directory_identity(&self, path: &Path) -> Result<Option<(u64, u64)>> {
        Ok(path.metadata().ok().map(|found| (found.dev(), found.ino())))
    }
    async fn set_handover(&self, _: &Name, _: Value) -> Result<()> {
        unused()
    }
    async fn upload(&self, _: Stream<Bytes>) -> Result<Stream<StagingDirectory>> {
        unused()
    }
    async fn open_mirror(&self, _: &str) -> Result<Stream<StagingDirectory>> {
        unused()
    }
    async fn update_mirror(&self, _: &Name, _: MirrorUpdate, _: Stream<Bytes>) -> Result<()> {
        unused()
    }
    async fn download(&self, _: &Name) -> Result<Stream<Bytes>> {
        unused()
    }
}

#[async_trait]
impl ProjectFiles for Disk {
    async fn inspect_path(&self, path: PathBuf, _: bool) -> Result<PathState> {
        Ok(PathState {
            kind: orc_archive::project::kind(&path)?,
            identity: (path.metadata().map_or(0, |found| found.ino()), 0),
            ..PathState::default()
        })
    }
    async fn seed_volume(&self, _: &str, _: Stream<Bytes>) -> Result<()> {
        unused()
    }
    async fn attach_volume(&self, _: &str, _: &AttachRequest) -> Result<()> {
        unused()
    }
    async fn release_volume(&self, _: &str) -> Result<Option<PathBuf>> {
        unused()
    }
}

struct Daemon {
    runtime: tokio::runtime::Runtime,
    root: tempfile::TempDir,
    host: Arc<dyn Host>,
    disk: Arc<Disk>,
}

#[async_trait(?Send)]
impl Connection for Daemon {
    async fn host(&self) -> Result<Arc<dyn Host>> {
        Ok(self.host.clone())
    }
    async fn membership(&self) -> Result<Arc<dyn Membership>> {
        let mut membership = FakeCluster::new(Arc::new(SystemClock));
        membership.files = Some(self.disk.clone());
        Ok(Arc::new(membership))
    }
    async fn storage(&self) -> Result<Arc<dyn Storage>> {
        Ok(self.disk.clone())
    }
    async fn backups(&self) -> Result<Arc<dyn orc_host::backup::Backups>> {
        Err(Error::unsupported("no backups"))
    }
    async fn credentials(&self, _: &str) -> Option<Credentials> {
        None
    }
    fn namespace(&self) -> Result<Option<String>> {
        Ok(None)
    }
    fn now(&self) -> Time {
        SystemClock.now()
    }
}

impl Daemon {
    fn new() -> Result<Self> {
        let host = FakeHost::new(Arc::new(SystemClock));
        host.add_image("example/busybox:1", Default::default());
        Ok(Self {
            runtime: tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .start_paused(true)
                .build()?,
            root: tempfile::tempdir()?,
            host: Arc::new(host),
            disk: Arc::default(),
        })
    }

    async fn run(&self, directory: &Path, file: &str, command: &Command) -> Result<()> {
        std::fs::create_dir_all(directory)?;
        std::fs::write(directory.join("compose.yaml"), file)?;
        let mut project = Project::default();
        project.name = "shop".into();
        if !matches!(
            command,
            Command::Rollback {
                has_checkout: false
            } | Command::Prune
        ) {
            project = load(&LoadOptions {
                working_dir: directory.into(),
                ..LoadOptions::default()
            })?
            .project;
        }
        let options = RunOptions {
            progress: Mode::Quiet,
            ansi: Default::default(),
            dry_run: false,
            parallel: 8,
        };
        let context = &select::open(self, options, &project, None).await?;
        let deploy =
            async |options| up::run_detached(context, options, context.observe().await?).await;
        let waiting = Up {
            wait: true,
            ..Up::default()
        };
        match command.clone() {
            Command::Up {
                service,
                remove_orphans,
                scale,
            } => {
                deploy(Up {
                    services: Vec::from_iter(service),
                    remove_orphans,
                    scale: BTreeMap::from_iter(scale),
                    ..waiting
                })
                .await
            }
            // The clock advances only once the command waits for the health check.
            Command::KilledUp { service, .. } => {
                let result = tokio::time::timeout(
                    Duration::from_secs(1),
                    deploy(Up {
                        services: vec![service],
                        ..waiting
                    }),
                )
                .await;
                Err(Error::timeout(
                    result
                        .expect_err("the command must still be waiting")
                        .to_string(),
                ))
            }
            Command::Rollback { .. } => rollback::roll_back(context, None, waiting).await.map(drop),
            Command::Down => {
                let outcome = commands::down(
                    context,
                    None,
                    Down {
                        remove_orphans: true,
                        ..Down::default()
                    },
                )
                .await;
                outcome
                    .map(drop)
                    .map_err(|failure| failure.error.expect("nothing interrupts it"))
            }
            Command::Prune => {
                let mut references = References::default();
                references.add_history(&self.disk.0.lock().expect("lock"));
                for volume in self
                    .host
                    .list_volumes()
                    .await?
                    .iter()
                    .filter(|volume| !references.volumes.contains(&volume.name))
                {
                    self.host.remove_volume(&volume.name, false).await?;
                }
                Ok(())
            }
            Command::HandOver { .. } | Command::Run { .. } | Command::LoseNode => {
                unreachable!("only in a lab")
            }
        }
    }

    async fn read_and_append(&self, row: u32) -> Result<BTreeMap<String, Seen>> {
        let mut all: BTreeMap<String, Seen> = BTreeMap::new();
        let mut files = BTreeMap::new();
        for container in self
            .host
            .list_containers(&ContainerFilter::default())
            .await?
        {
            let (spec, name) = (
                &container.spec,
                &container.labels["com.docker.compose.service"],
            );
            let directory = match spec.mounts.first() {
                Some(Mount::Bind { source, .. }) => Some(source.clone()),
                Some(Mount::Volume { name, .. }) => Some(self.root.path().join(format!(
                    "{name}.{}",
                    self.host.inspect_volume(name).await?.created.nanos()
                ))),
                _ => None,
            };
            let text = directory
                .as_ref()
                .and_then(|directory| std::fs::read_to_string(directory.join("rows")).ok())
                .unwrap_or_default();
            let found = Seen {
                version: spec.env[0]["V=".len()..].parse().expect("a version"),
                replicas: all.get(name).map_or(0, |seen| seen.replicas),
                port: spec
                    .ports
                    .first()
                    .and_then(|binding| Some(binding.host_ports?.0)),
                rows: text
                    .lines()
                    .map(|line| line.parse().expect("a row"))
                    .collect(),
            };
            let seen = all.entry(name.clone()).or_insert(found.clone());
            // Replicas that differ count for nothing.
            seen.replicas = if *seen == found { seen.replicas + 1 } else { 0 };
            files.extend(directory.map(|directory| (directory, text)));
        }
        for (directory, text) in files {
            std::fs::create_dir_all(&directory)?;
            std::fs::write(directory.join("rows"), format!("{text}{row}\n"))?;
        }
        Ok(all)
    }
}

impl System for Daemon {
    const IS_LAB: bool = false;

    fn root(&self) -> String {
        self.root.path().display().to_string()
    }

    fn rename(&mut self, from: &str, to: &str) {
        std::fs::rename(from, to).expect("rename the directory");
    }

    fn execute(&mut self, directory: &str, file: &str, command: &Command) -> (bool, String) {
        let command = Box::pin(self.run(directory.as_ref(), file, command));
        let (result, notes) = self
            .runtime
            .block_on(orc_terminal::out::collect_notes(command));
        (
            result.is_ok(),
            notes
                + &result
                    .err()
                    .map(|error| error.to_string())
                    .unwrap_or_default(),
        )
    }

    fn observe(&mut self, row: u32) -> BTreeMap<String, Seen> {
        self.runtime
            .block_on(self.read_and_append(row))
            .expect("observe the project")
    }
}

#[test]
fn edits_match_the_model() {
    for seed in orc_edits::seeds(200) {
        orc_edits::run(&mut Daemon::new().unwrap(), seed, 20);
    }
}
