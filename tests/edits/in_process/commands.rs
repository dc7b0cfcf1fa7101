//! Runs the commands as the command line does, once that has parsed its flags.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use orc_base::{Error, Result};
use orc_compose::job::reply::Reply;
use orc_compose::job::request::{self, Change, Origin, Replay};
use orc_compose::load::{LoadOptions, load};
use orc_compose::model::Project;
use orc_compose::plan::{Down, Up};
use orc_compose::record::{Location, Record};
use orc_deploy::backup::in_place::{Export, InPlace};
use orc_deploy::backup::series::{self, RestoreJournal};
use orc_deploy::backup::session::{self, Session};
use orc_deploy::connection::Connection as _;
use orc_deploy::options::RunOptions;
use orc_deploy::protection::{environment, settings};
use orc_deploy::source::checkout::Checkout;
use orc_deploy::source::release::Release;
use orc_deploy::submit::unexpected_reply;
use orc_deploy::{commands, select};
use orc_docker_api::sources::{self, Job, Run};
use orc_edits::{ClusterSystem as _, Command, System as _};
use orc_host::Volumes as _;
use orc_host::backup::{self, Scope};
use orc_host::storage::in_use::References;
use orc_host::swarm::volumes::local_volume;
use orc_records::Document;
use orc_terminal::progress::Mode;

use crate::world::World;

fn run_options(dry_run: bool) -> RunOptions {
    RunOptions {
        progress: Mode::Quiet,
        ansi: Default::default(),
        dry_run,
        parallel: 8,
        events: Default::default(),
    }
}

fn load_checkout(directory: &Path) -> Result<Project> {
    let file = std::fs::read_to_string(directory.join("compose.yaml"))?;
    let env_name = orc_edits::environment(&file).map(str::to_owned);
    Ok(load(&LoadOptions {
        working_dir: directory.into(),
        env_name,
        ..LoadOptions::default()
    })?
    .project)
}

impl World {
    pub(crate) async fn run(&self, directory: &Path, file: &str, command: &Command) -> Result<()> {
        let options = run_options(matches!(command, Command::Plan));
        match command {
            Command::Push => return Box::pin(self.push(options, directory, file)).await,
            Command::Prune => return self.prune().await,
            Command::LoseNode => {
                return self
                    .process
                    .cluster()
                    .expect("a real cluster")
                    .lose_worker()
                    .await;
            }
            _ => {}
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
            } | Command::UnconfirmedDown
        ) {
            project = match load_checkout(directory) {
                Err(_) if matches!(command, Command::Rollback { .. }) => project,
                loaded => loaded?,
            };
        }
        let requested = match command {
            Command::HandOver { to_cluster: true } => Some(Location::Cluster),
            Command::HandOver { .. } => Some(Location::Host),
            _ => None,
        };
        let link = self
            .editor
            .as_ref()
            .filter(|_| !matches!(command, Command::Plan | Command::UpCopy));
        let context =
            &select::open(link.unwrap_or(&self.admin), options, &project, requested).await?;
        let submit = async |change| context.submit(change).await.map(drop);
        let deploy = |up| submit(Change::Apply(up, request::Command::Up));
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
                        .all(|replica| replica.version() != version)
                    {
                        tokio::time::sleep(Duration::from_millis(50)).await;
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
                deploy(Up {
                    remove_orphans: true,
                    ..waiting
                })
                .await
            }
            Command::RestartedUp { steps } => {
                let up = Up {
                    remove_orphans: true,
                    ..waiting
                };
                let restart = async {
                    for _ in 0..steps {
                        tokio::task::yield_now().await;
                    }
                    tokio::time::sleep(Duration::from_millis(u64::from(steps % 4) * 300)).await;
                };
                tokio::select! { biased;
                ended = context.submit_interruptible(Change::Apply(up.clone(), request::Command::Up)) => return Error::all(ended.err().and_then(|failure| failure.error)),
                () = restart => {} }
                if self.restart_jobs().await? {
                    Ok(())
                } else {
                    deploy(up).await
                }
            }
            Command::UpCopy => deploy(waiting).await,
            Command::Rollback { .. } => commands::replay(context, Replay::Rollback(None), waiting)
                .await
                .map(drop),
            Command::Plan => match context
                .submit(Change::Query(request::Query::Plan(Up::default())))
                .await?
            {
                Reply::Planned { outline, .. } => {
                    orc_terminal::out::warnings(&outline.warnings);
                    Ok(())
                }
                _ => Err(unexpected_reply()),
            },
            Command::Down => {
                submit(Change::Down(Down {
                    remove_orphans: true,
                    ..Down::default()
                }))
                .await
            }
            // The command itself would prompt on the terminal of the test.
            Command::UnconfirmedDown => Error::all(
                environment::protecting(context)
                    .await?
                    .map(|name| Error::denied(format!("protected environment {name}"))),
            ),
            Command::Push | Command::Prune | Command::LoseNode => {
                unreachable!("it needs no checkout")
            }
            Command::Run { .. } => unreachable!("only in a lab"),
        }
    }

    /// Ends all jobs, and returns whether the daemon has then finished a release.
    async fn restart_jobs(&self) -> Result<bool> {
        let idle = async || loop {
            tokio::time::sleep(Duration::from_millis(100)).await;
            if Arc::strong_count(&self.process.jobs) == 1 {
                break;
            }
        };
        std::mem::take(&mut *self.process.jobs.lock()).cancel();
        idle().await;
        let record = Record::from_json(self.copies.read(Document::Record, "shop").await?)?;
        orc_projects::resume::start(&*self.admin.projects, "shop", &record).await?;
        idle().await;
        Ok(record.resumes)
    }

    async fn prune(&self) -> Result<()> {
        let (mut references, host) = (References::default(), &self.process.disk.host);
        references.add_history(&self.copies.read(Document::Record, "shop").await?);
        for service in self
            .admin
            .membership
            .services()
            .await?
            .list_services()
            .await?
        {
            references.volumes.extend(
                service
                    .spec
                    .mounts()
                    .filter_map(local_volume)
                    .map(str::to_owned),
            );
        }
        if let Some(cluster) = self.process.cluster() {
            references.volumes.extend(
                orc_volumes::in_use::read(&*cluster.objects, "n1")
                    .await?
                    .volumes,
            );
        }
        for volume in host.list_volumes().await? {
            if !references.volumes.contains(&volume.name) {
                host.remove_volume(&volume.name, false).await?;
            }
        }
        Ok(())
    }

    /// A commit is named by its only file.
    async fn push(&self, options: RunOptions, directory: &Path, file: &str) -> Result<()> {
        let (repository, key) = self.repository();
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
                .chain([format!("backup={repository}"), format!("file={key}")])
                .collect(),
            timeout_seconds: 3600,
            ..Default::default()
        };
        let deployed = self.deployed.borrow().clone();
        let job = Job {
            step: sources::Step::Run(run.clone()),
            source: sources::Source {
                project: "shop".into(),
                settings,
                deployed,
                ..Default::default()
            },
            secrets: Default::default(),
            directory: Path::new(&self.root()).join("source"),
        };
        std::fs::create_dir(&job.directory)?;
        let (checkout, mut named) = (&Checkout::new(&job)?, Project::default());
        named.name = "shop".into();
        let mut context = select::open(&self.admin, options, &named, None)
            .await?
            .keeping_lock();
        context.origin = Origin::Source;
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
        *self.deployed.borrow_mut() = Some(
            report
                .deployed
                .ok_or_else(|| Error::conflict(report.message))?,
        );
        Ok(())
    }

    pub(crate) async fn create_backup(&self) -> Result<String> {
        let backups = self.admin.backups().await?;
        let policy = backups.policy(&Scope::project_subject("shop")).await?;
        let policy = backup::Policy {
            keep: backup::Keep {
                last: 1,
                ..Default::default()
            },
            keeps_exactly: true,
            ..policy.expect("a release stores the policy")
        };
        match session::create(&*backups, policy).await? {
            (id, false) => Ok(id),
            (_, true) => Err(Error::internal("the backup is partial")),
        }
    }

    fn open_repository(&self) -> Result<backup::Repository> {
        let (path, key) = self.repository();
        settings::repository(
            path.parse()?,
            settings::read_password(key.as_ref())?,
            &BTreeMap::new(),
        )
    }

    pub(crate) async fn list_backups(&self) -> Result<Vec<backup::Backup>> {
        self.admin
            .backups()
            .await?
            .list(self.open_repository()?)
            .await
    }

    pub(crate) async fn rows_of_backup(&self, id: &str) -> Result<orc_edits::Contents> {
        let origin = backup::Origin::Backup {
            repository: self.open_repository()?,
            id: id.into(),
            needs_bytes: None,
        };
        let (opened, mut all) = (
            Session::open(self.admin.backups().await?, origin, None).await?,
            Vec::new(),
        );
        for (index, _) in opened
            .manifest
            .items
            .iter()
            .enumerate()
            .filter(|(_, item)| item.source().is_some())
        {
            let bytes = opened
                .read(index)
                .await?
                .try_collect::<Vec<_>>()
                .await?
                .concat();
            for entry in tar::Archive::new(&bytes[..]).entries()? {
                let entry = entry?;
                if entry.path()?.ends_with("rows") {
                    let title = opened.manifest.items[index].title();
                    let name = title
                        .rsplit(['/', '_', '.'])
                        .next()
                        .unwrap_or_default()
                        .to_owned();
                    all.push((
                        name,
                        std::io::read_to_string(entry)?
                            .lines()
                            .map(|line| line.parse().expect("a row"))
                            .collect(),
                    ));
                }
            }
        }
        Ok(all)
    }

    pub(crate) async fn restore_backup(&self, id: &str) -> Result<()> {
        let (link, repository) = (&self.admin, self.open_repository()?);
        let backups = link.backups().await?;
        let all = backups.list(repository.clone()).await?;
        let backup = series::find(&all, id)?;
        let owner = series::owner(link, &backup.subject).await?;
        let journal = RestoreJournal::new(
            owner,
            (&repository.location, &all),
            backup,
            &[],
            false,
            link.now(),
        )?;
        let origin = backup::Origin::Backup {
            repository: repository.clone(),
            id: id.into(),
            needs_bytes: None,
        };
        let mut opened = Session::open(backups, origin, None).await?;
        opened.drop_left_behind();
        let restore = InPlace {
            export: Export::Never,
            location: None,
            force: true,
            journal,
            keeps_replaced: false,
            start: true,
            options: run_options(false),
            repository,
            environment: None,
        };
        restore.run(link, &mut opened).await
    }
}
