//! Runs the sequences through the real commands, planner and record, on a fake engine, a fake cluster of one node
//! and real directories.

mod disk;
mod writers;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::FutureExt as _;
use orc_base::clock::SystemClock;
use orc_base::{Clock, Error, Result, Time};
use orc_compose::load::{LoadOptions, load};
use orc_compose::model::Project;
use orc_compose::plan::{Down, Up};
use orc_compose::record::Location;
use orc_compose::state::deployed::Deployed;
use orc_deploy::connection::Connection;
use orc_deploy::deploy::options::RunOptions;
use orc_deploy::deploy::{rollback, up};
use orc_deploy::protection::environment;
use orc_deploy::source::checkout::Checkout;
use orc_deploy::source::release::Release;
use orc_deploy::target::{commands, select};
use orc_docker_api::sources::{self, Job, Run};
use orc_docker_api::storage::Storage;
use orc_edits::{Command, Seen, System};
use orc_host::Host;
use orc_host::container::{ContainerFilter, ContainerSpec, Mount};
use orc_host::fake::FakeHost;
use orc_host::fake::cluster::FakeCluster;
use orc_host::image::Credentials;
use orc_host::storage::in_use::References;
use orc_host::swarm::volumes::local_volume;
use orc_host::swarm::{InitSpec, Membership, Services, TaskState};
use orc_terminal::progress::Mode;

use crate::disk::Disk;

struct Daemon {
    runtime: tokio::runtime::Runtime,
    root: tempfile::TempDir,
    host: Arc<dyn Host>,
    disk: Arc<Disk>,
    cluster: FakeCluster,
    deployed: Mutex<Option<sources::Deployed>>,
}

#[async_trait(?Send)]
impl Connection for Daemon {
    async fn host(&self) -> Result<Arc<dyn Host>> {
        Ok(self.host.clone())
    }
    async fn membership(&self) -> Result<Arc<dyn Membership>> {
        Ok(Arc::new(self.cluster.clone()))
    }
    async fn storage(&self) -> Result<Arc<dyn Storage>> {
        Ok(self.disk.clone())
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
        let host = Arc::new(host);
        let disk = Arc::new(Disk {
            host: host.clone(),
            record: Mutex::default(),
            mounts: Default::default(),
            journal: Mutex::default(),
        });
        let mut cluster = FakeCluster::new(Arc::new(SystemClock));
        cluster.files = Some(disk.clone());
        cluster.volumes = Some(disk.clone());
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .build()?;
        runtime.block_on(cluster.init(&InitSpec::default()))?;
        Ok(Self {
            runtime,
            root: tempfile::tempdir()?,
            host,
            disk,
            cluster,
            deployed: Mutex::default(),
        })
    }

    async fn run(&self, directory: &Path, file: &str, command: &Command) -> Result<()> {
        let options = RunOptions {
            progress: Mode::Quiet,
            ansi: Default::default(),
            dry_run: matches!(command, Command::Plan),
            parallel: 8,
            events: Default::default(),
        };
        if matches!(command, Command::Push) {
            return Box::pin(self.push(options, directory, file)).await;
        }
        std::fs::create_dir_all(directory)?;
        if !matches!(command, Command::UnconfirmedDown) {
            std::fs::write(directory.join("compose.yaml"), file)?;
        }
        let mut project = Project::default();
        project.name = "shop".into();
        if !matches!(
            command,
            Command::Rollback {
                has_checkout: false
            } | Command::Prune
                | Command::UnconfirmedDown
        ) {
            project = load(&LoadOptions {
                working_dir: directory.into(),
                env_name: orc_edits::environment(file).map(str::to_owned),
                ..LoadOptions::default()
            })?
            .project;
        }
        let requested = match command {
            Command::HandOver { to_cluster: true } => Some(Location::Cluster),
            Command::HandOver { .. } => Some(Location::Host),
            _ => None,
        };
        let context = &select::open(self, options, &project, requested).await?;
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
            Command::KilledUp { service, version } => {
                let is_deployed = async {
                    while self
                        .replicas()
                        .await?
                        .iter()
                        .all(|(_, spec, _)| spec.env[0] != format!("V={version}"))
                    {
                        tokio::time::sleep(Duration::from_millis(10)).await;
                    }
                    Err(Error::unavailable("killed"))
                };
                // A fake cluster reports the failure at once.
                tokio::select! {
                    biased;
                    killed = is_deployed => killed,
                    result = deploy(Up { services: vec![service], ..waiting }) => result,
                }
            }
            Command::HandOver { .. } => {
                let outcome = commands::up(
                    context,
                    requested,
                    Up {
                        remove_orphans: true,
                        ..waiting
                    },
                    false,
                    None,
                )
                .await;
                outcome
                    .map(drop)
                    .map_err(|failure| failure.error.expect("nothing interrupts it"))
            }
            Command::UpCopy => deploy(waiting).await,
            Command::Rollback { .. } => rollback::roll_back(context, None, waiting).await.map(drop),
            Command::Plan => {
                let (plan, ..) = up::preview(context, Up::default(), false).await?;
                orc_terminal::out::warnings(&plan.warnings);
                Ok(())
            }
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
            // The command itself would prompt on the terminal of the test.
            Command::UnconfirmedDown => Error::all(
                environment::protecting(context)
                    .await?
                    .map(|name| Error::denied(format!("protected environment {name}"))),
            ),
            Command::Prune => {
                let mut references = References::default();
                references.add_history(&self.disk.record.lock().expect("lock"));
                for service in self.cluster.list_services().await? {
                    references.volumes.extend(
                        service
                            .spec
                            .mounts()
                            .filter_map(local_volume)
                            .map(str::to_owned),
                    );
                }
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
            Command::Push => unreachable!("it needs no checkout"),
            Command::Run { .. } | Command::LoseNode => {
                unreachable!("only in a lab")
            }
        }
    }

    /// A commit is named by its only file.
    async fn push(&self, options: RunOptions, directory: &Path, file: &str) -> Result<()> {
        let mut run = Run {
            commit: Some(file.into()),
            attempts: 1,
            ..Run::default()
        };
        run.request.action = sources::Action::Push;
        let settings = sources::Settings {
            repository: "git://example.com/shop.git".into(),
            env_name: orc_edits::environment(file).map(str::to_owned),
            grants: orc_edits::grants(&std::fs::read_to_string(directory.join("compose.yaml"))?)
                .collect(),
            timeout_seconds: 3600,
            ..Default::default()
        };
        let deployed = self.deployed.lock().expect("lock").clone();
        let job = Job {
            step: sources::Step::Run(run.clone()),
            source: sources::Source {
                project: "shop".into(),
                settings,
                deployed,
                ..Default::default()
            },
            secrets: Default::default(),
            directory: self.root.path().join("source"),
        };
        std::fs::create_dir(&job.directory)?;
        let (checkout, mut named) = (&Checkout::new(&job)?, Project::default());
        named.name = "shop".into();
        let mut context = select::open(self, options, &named, None).await?;
        let _lock = context.hold_lock().await?;
        let switch = async |commit: &str| {
            checkout.clear()?;
            Ok(std::fs::write(checkout.tree.join("compose.yaml"), commit)?)
        };
        let report = Release {
            context: &context,
            checkout,
            switch,
        }
        .run(&run)
        .await?;
        std::fs::remove_dir_all(&job.directory)?;
        *self.deployed.lock().expect("lock") = Some(
            report
                .deployed
                .ok_or_else(|| Error::conflict(report.message))?,
        );
        Ok(())
    }

    /// Panics if a directory has two writers.
    fn check_writers(&self, file: &str, command: &Command) {
        let check = self.disk.mounts.check(&*self.host, &self.cluster);
        let violation = tokio::task::unconstrained(check).now_or_never();
        let violation = violation.expect("the fakes answer at once");
        if let Some(text) = violation.expect("read the mounts") {
            panic!("{file}{command:?}\n{text}");
        }
    }

    /// The service, the spec and the published port of all that runs on either target.
    async fn replicas(&self) -> Result<Vec<(String, ContainerSpec, Option<u16>)>> {
        let mut all = Vec::new();
        for container in self
            .host
            .list_containers(&ContainerFilter::default())
            .await?
        {
            let port = container
                .spec
                .ports
                .first()
                .and_then(|binding| Some(binding.host_ports?.0));
            all.push((
                container.labels["com.docker.compose.service"].clone(),
                container.spec,
                port,
            ));
        }
        let deployed = Deployed::read(&self.cluster, "shop").await?;
        for service in &deployed.services {
            let port = service.ports.first().and_then(|port| port.published);
            for task in deployed
                .active_tasks(service)
                .filter(|task| task.state >= TaskState::Starting)
            {
                all.push((
                    deployed.key(&service.spec.name).to_owned(),
                    task.spec.container.clone(),
                    port,
                ));
            }
        }
        Ok(all)
    }

    async fn read_and_append(&self, row: u32) -> Result<BTreeMap<String, Seen>> {
        let mut all: BTreeMap<String, Seen> = BTreeMap::new();
        let mut files = BTreeMap::new();
        for (name, spec, port) in &self.replicas().await? {
            let directory = match spec.mounts.first() {
                Some(Mount::Bind { source, .. }) => Some(source.clone()),
                Some(Mount::Volume { name, .. }) => {
                    let volume = self.host.inspect_volume(name).await?;
                    Some(if volume.owns_data() {
                        self.root
                            .path()
                            .join(format!("{name}.{}", volume.created.nanos()))
                    } else {
                        volume.mountpoint.into()
                    })
                }
                _ => None,
            };
            let text = directory
                .as_ref()
                .and_then(|directory| std::fs::read_to_string(directory.join("rows")).ok())
                .unwrap_or_default();
            let found = Seen {
                version: spec.env[0]["V=".len()..].parse().expect("a version"),
                replicas: all.get(name).map_or(0, |seen| seen.replicas),
                port: *port,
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
        let mut running = Box::pin(self.run(directory.as_ref(), file, command));
        // An update waits for each new container, which is when the old one may still run.
        let checked = std::future::poll_fn(|context| {
            let state = running.as_mut().poll(context);
            self.check_writers(file, command);
            state
        });
        let (result, notes) = self
            .runtime
            .block_on(orc_terminal::out::collect_notes(checked));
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
        let observed = async {
            let seen = self.read_and_append(row).await;
            // The directories exist only now.
            self.disk.mounts.check(&*self.host, &self.cluster).await?;
            seen
        };
        self.runtime
            .block_on(observed)
            .expect("observe the project")
    }
}

/// Two tests share the seeds, so that they run in parallel.
fn check_every_other_seed(offset: usize) {
    for seed in orc_edits::seeds(2000).skip(offset).step_by(2) {
        orc_edits::run(&mut Daemon::new().expect("set up the daemon"), seed, 20);
    }
}

#[test]
fn edits_match_the_model() {
    check_every_other_seed(0);
}

#[test]
fn more_edits_match_the_model() {
    check_every_other_seed(1);
}

#[test]
fn pushed_edits_match_the_model() {
    for seed in orc_edits::seeds(100) {
        orc_edits::run_with_pushes(&mut Daemon::new().expect("set up the daemon"), seed, 3);
    }
}
