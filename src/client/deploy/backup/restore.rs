//! Deploys a project with the data of a backup or snapshot.
//!
//! ```text
//! check ─▶ copy everything beside the live data ─▶ remove the containers ─▶ swap the data ─▶ up
//! ```
//!
//! A failure before the third step changes nothing that exists. After it, the command can be repeated, and takes the same backup.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use orc_archive::project::kind;
use orc_base::failpoint::failpoint;
use orc_base::{Context, Error, Name, Result, fs, os};
use orc_compose::job::reply::Deployment;
use orc_compose::job::request::{
    Change, InheritedLogins, JournalStep, RestoreStep, RestoredRelease, Staged,
};
use orc_compose::load::{LoadOptions, load};
use orc_compose::model::Project;
use orc_compose::model::environment::Environment;
use orc_compose::output::render;
use orc_compose::plan::{BuildPolicy, Up};
use orc_compose::record::Location;
use orc_compose::record::definition::PRIVATE_DIR;
use orc_docker_api::sources::is_in_checkout;
use orc_host::backup::{self, Item, ItemKind, ProjectDefinition, Repository, Scope};
use orc_host::journal::{Access, Entry};
use orc_host::volume::VolumeSpec;
use orc_host::volume::snapshot::{Destination, Source};
use orc_swarm::registry;
use orc_terminal::{escape, out};

use crate::backup::claims::{Claim, MountedClaims};
use crate::backup::directory::{ProjectDirectory, selecting_files};
use crate::backup::placement::{Placement, Plan, Request, survey};
use crate::backup::preflight::NOT_STARTABLE;
use crate::backup::series::{Phase, RestoreJournal};
use crate::backup::session::{Finished, Session};
use crate::backup::{external, guards, images, objects, preflight, undo};
use crate::connection::Connection;
use crate::context::ProjectContext;
use crate::options::{RunOptions, environment};
use crate::select;

const INCOMPLETE: &str =
    "the project is stopped, and its data is incomplete until you repeat the command with --force";

/// In a clone's directory. It has the ID of the clone, which is all that `force` may replace.
const MARKER_FILE: &str = ".orc-clone";

pub struct Restore {
    /// The project directory, which need not exist.
    pub directory: PathBuf,
    /// The Compose files that the project counts as deployed from, if not the one that this writes.
    pub files: Vec<PathBuf>,
    pub location: Option<Location>,
    pub force: bool,
    /// For a clone: its name and its daemon.
    pub clone_id: Option<String>,
    /// A file of the original that a clone must not have.
    pub withheld: Option<String>,
    /// `None` for a clone.
    pub journal: Option<RestoreJournal>,
    pub keeps_replaced: bool,
    pub start: bool,
    /// For a verification: how long its services may take to become healthy. Its directory is temporary, and gets no data.
    pub verifies_within: Option<Duration>,
    pub options: RunOptions,
    /// For a restore under the project's own name: the backup's repository, and the environment that was selected.
    pub origin: Option<(Repository, Option<Environment>)>,
    /// For a clone into an environment: the project that is deployed with the data, as by `up --build`.
    pub own: Option<Box<Project>>,
}

impl Restore {
    /// Gives `own` the data, and keeps its files.
    pub fn into_environment(
        own: &Project,
        location: Option<Location>,
        options: RunOptions,
    ) -> Self {
        Self {
            directory: own.working_dir.clone(),
            files: own.files.clone(),
            location,
            force: false,
            clone_id: None,
            withheld: None,
            journal: None,
            keeps_replaced: true,
            start: true,
            verifies_within: None,
            options,
            origin: None,
            own: Some(own.clone().into()),
        }
    }

    /// Whether no container may mount the directory, so that writable paths stay where the project has them.
    fn is_temporary(&self) -> bool {
        is_in_checkout(&self.directory)
    }

    /// For messages about the next step.
    fn place(&self) -> String {
        if self.is_temporary() {
            String::new()
        } else {
            format!(" in {}", self.directory.display())
        }
    }

    /// Whether this is a clone that its directory has no record of.
    fn is_new_clone(&self) -> bool {
        self.clone_id.is_some()
            && std::fs::read_to_string(self.directory.join(MARKER_FILE)).ok() != self.clone_id
    }

    /// Fails if a new clone's directory is not empty.
    pub fn check_directory(&self) -> Result<()> {
        if self.is_new_clone() && !fs::list(&self.directory)?.is_empty() {
            return Err(Error::conflict(format!(
                "{} is not empty: choose another name, or use --directory",
                self.directory.display()
            )));
        }
        Ok(())
    }

    /// Commands in a clone's directory must never find the original's Compose file, also if this one is killed.
    fn preserved(&self, item: &Item) -> Vec<String> {
        if self.clone_id.is_none() || item.title() != "." {
            return Vec::new();
        }
        [selecting_files(), vec![MARKER_FILE.to_owned()]].concat()
    }

    /// Makes the directory that of the clone, whatever was copied into it from the original's.
    fn claim_directory(&self, definition: &ProjectDefinition) -> Result<()> {
        let Some(id) = &self.clone_id else {
            return Ok(());
        };
        let directory = ProjectDirectory(&self.directory);
        directory.write_compose_file(definition, true)?;
        directory.remove_outward_links(definition)?;
        Ok(std::fs::write(self.directory.join(MARKER_FILE), id)?)
    }

    async fn record(&self, context: &ProjectContext<'_>, phase: Phase) -> Result<()> {
        let step = match &self.journal {
            Some(journal) => journal.step(phase),
            // The next verification removes what is left of this one.
            None if self.verifies_within.is_some() => return Ok(()),
            None if phase == Phase::Done => JournalStep::Finish,
            None if phase == Phase::Copying && !self.is_new_clone() => return Ok(()),
            None => JournalStep::Begin(Entry::Clone),
        };
        context.submit(Change::Journal(step)).await?;
        match &self.journal {
            Some(journal) => {
                journal
                    .record(
                        context.connection,
                        context.location == Location::Cluster,
                        phase,
                    )
                    .await
            }
            None => Ok(()),
        }
    }

    async fn plan(
        &self,
        context: &ProjectContext<'_>,
        definition: &ProjectDefinition,
        session: &Session,
    ) -> Result<(Vec<Placement>, Vec<Claim>)> {
        let pending = self.journal.as_ref().map(|journal| &journal.pending);
        let kept_at = self
            .keeps_replaced
            .then(|| pending.map_or(context.connection.now(), |pending| pending.started));
        // The clone's name may have gone to another project since.
        let is_foreign = self.clone_id.is_some()
            && context
                .record_or_empty()
                .await?
                .revisions
                .last()
                .is_some_and(|latest| {
                    os::canonicalize(&latest.working_dir).ok()
                        != os::canonicalize(&self.directory).ok()
                });
        let request = Request {
            starts: self.start,
            directory: &self.directory,
            is_users_directory: self.own.is_some()
                || self.is_temporary()
                || self.clone_id.is_some(),
            is_new_clone: self.is_new_clone() || is_foreign,
            force: self.force,
            needs_volumes: self.verifies_within.is_some() || self.is_temporary(),
            only: pending
                .iter()
                .flat_map(|pending| &pending.only)
                .map(|name| session.find_item(name))
                .collect::<Result<_>>()?,
            kept_at,
        };
        let Plan {
            mut placements,
            claims,
            ..
        } = survey::plan(request, context, definition, &session.manifest).await?;
        for placement in placements
            .iter_mut()
            .filter(|placement| placement.destination.source.volume_name().is_none())
        {
            if let (Some(backup::Location::Directory(repository)), Source::Path(path)) = (
                self.journal.as_ref().map(|journal| &journal.repository),
                &placement.destination.source,
            ) && repository.starts_with(path)
            {
                return Err(Error::conflict(format!(
                    "the repository is inside {}, which would be replaced: move the repository",
                    path.display()
                )));
            }
            placement.destination.preserved =
                self.preserved(&session.manifest.items[placement.item]);
        }
        Ok((placements, claims))
    }

    /// Checks the release against the guards of its namespace.
    async fn admit(
        &self,
        context: &ProjectContext<'_>,
        definition: &ProjectDefinition,

        images: &BTreeMap<String, String>,
    ) -> Result<()> {
        let Some(author) = &definition.author else {
            if !self.start || self.clone_id.is_some() {
                return Ok(());
            }
            return guards::check_pod_security(context, images).await;
        };
        let origin = format!("{author} deployed this revision with a kubeconfig");
        if !self.is_temporary() {
            out::warning(&format!(
                "{origin}: read its Compose file before you run `orc up` on it with your rights"
            ));
        }
        if !self.start {
            return Ok(());
        }
        if context.location == Location::Host {
            return Err(Error::denied(format!(
                "{origin}, so it can run only on a cluster"
            )));
        }
        let mut deployed = definition.clone();
        deployed
            .files
            .retain(|path, _| path.starts_with(PRIVATE_DIR));
        ProjectDirectory(&self.directory).write_files(&deployed)?;
        let mut project = self.load(definition)?;
        images::assign(&*context.host, &mut project, images, false).await?;
        step(
            &context.with_project(&project),
            RestoreStep::Admit { is_bare: false },
        )
        .await
        .context(|| origin)
    }

    async fn install_all(
        &self,
        context: &ProjectContext<'_>,
        definition: &ProjectDefinition,
        placements: &[Placement],
        replicas: &[Finished],
    ) -> Result<()> {
        let staged = placements
            .iter()
            .zip(replicas)
            .map(|(placement, replica)| Staged {
                node: placement.node.clone(),
                replica: replica.id.clone(),
                destination: placement.destination.clone(),
            });
        step(context, RestoreStep::Swap(staged.collect()))
            .await
            .and(self.claim_directory(definition))
    }

    /// Replaces some of the data, and leaves the containers and the project's files as they are.
    async fn replace_part(
        &self,
        context: &ProjectContext<'_>,
        is_resumed: bool,
        sources: &[Source],
        install: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let services = undo::users(context, sources).await?;
        self.record(context, Phase::Replacing).await?;
        step(context, RestoreStep::Stop(services.clone()))
            .await
            .context(|| INCOMPLETE)?;
        install.await.context(|| INCOMPLETE)?;
        self.record(context, Phase::Done).await?;
        if self.start && !is_resumed && !services.is_empty() {
            return step(context, RestoreStep::Resume(services)).await;
        }
        out::note("The data is in place: start the project with `orc up`");
        Ok(())
    }

    /// Writes the project's paths that the daemon does not install.
    async fn merge_files(
        &self,
        definition: &ProjectDefinition,
        session: &Session,
        placements: &[Placement],
    ) -> Result<()> {
        let directory = ProjectDirectory(&self.directory);
        for (index, item) in session.manifest.items.iter().enumerate() {
            let ItemKind::ProjectPath {
                relative, is_file, ..
            } = &item.kind
            else {
                continue;
            };
            // `up` tells a file from a directory by the client's copy.
            let is_installed = placements.iter().any(|placement| {
                placement.item == index
                    && !(*is_file && placement.destination.source.volume_name().is_some())
            });
            if !is_installed
                && (self.own.is_none() || !kind(&directory.path(relative))?.has_content())
            {
                let merged = directory
                    .merge(
                        relative,
                        *is_file,
                        self.clone_id.as_ref().map(|_| self.preserved(item)),
                        session.read(index).await?,
                    )
                    .await;
                merged.and(self.claim_directory(definition))?;
            }
        }
        Ok(())
    }

    pub async fn run(&self, connection: &dyn Connection, session: &Session) -> Result<()> {
        let Scope::Project(definition) = &session.manifest.scope else {
            return Err(Error::invalid("not a backup of a project"));
        };
        preflight::check_encrypted(definition, self.start)?;
        fs::create_dir_all(&self.directory, 0o755)?;
        let location = self
            .choose_location(connection, definition, &self.load(definition)?)
            .await?;
        let mut definition = definition.clone();
        if location == Location::Host {
            external::make_own(&mut definition);
        }
        let (directory, definition, project) = (
            ProjectDirectory(&self.directory),
            &definition,
            self.load(&definition)?,
        );
        let context = select::open_at(connection, self.options, &project, location)
            .await?
            .keeping_lock();
        context.submit(Change::Lock { anywhere: false }).await?;
        let (placements, claims) = self.plan(&context, definition, session).await?;
        let partly = self
            .journal
            .as_ref()
            .map(|journal| &journal.pending)
            .filter(|pending| !pending.only.is_empty());
        if location == Location::Cluster && partly.is_none() && self.own.is_none() {
            external::create_missing(&*context.services().await?, definition).await?;
        }
        if self.start && partly.is_none() {
            let mut started = project.clone();
            started
                .services
                .retain(|name, _| !definition.undeployed.contains(name));
            preflight::check(&context.with_project(&started), &session.manifest)
                .await
                .context(|| NOT_STARTABLE)?;
        }
        self.record(&context, Phase::Copying).await?;
        self.claim_directory(definition)?;
        let mut staged = Vec::new();
        for placement in &placements {
            staged.push(session.stage(placement.item, &placement.node).await?);
        }
        let volumes = placements
            .iter()
            .filter_map(|placement| placement.destination.source.volume_name());
        check_replace(&context, &Vec::from_iter(volumes)).await?;
        if self.verifies_within.is_none() && partly.is_none() && self.own.is_none() {
            let is_needed = location == Location::Cluster && definition.author.is_some();
            guards::apply(
                &context,
                &session.manifest.objects,
                self.clone_id.is_some(),
                is_needed,
            )
            .await?;
        }
        let sources = placements
            .iter()
            .map(|placement| placement.destination.source.clone());
        let sources =
            Vec::from_iter(sources.chain(claims.iter().map(|claim| Source::volume(&claim.name))));
        let claims = MountedClaims::prepare(connection, session, claims).await?;
        let install = async {
            claims.install(connection).await?;
            self.install_all(&context, definition, &placements, &staged)
                .await
        };
        let remember = async || match &self.journal {
            Some(journal) => {
                undo::remember(
                    &context,
                    journal,
                    placements
                        .iter()
                        .filter(|_| self.keeps_replaced)
                        .map(|placement| (placement.node.clone(), placement.destination.clone()))
                        .collect(),
                )
                .await
            }
            None => Ok(()),
        };
        if let Some(pending) = partly {
            remember().await?;
            return self
                .replace_part(&context, pending.is_replacing, &sources, install)
                .await;
        }
        let images = images::fetch(connection, session).await?;
        self.merge_files(definition, session, &placements).await?;
        self.admit(&context, definition, &images)
            .await
            .context(|| NOT_STARTABLE)?;
        let mut inherited = InheritedLogins::new();
        if location == Location::Cluster {
            match logins(connection, &project.name).await {
                Ok(found) => inherited = found,
                Err(error) => out::warning(&format!("registry logins are not kept: {error}")),
            }
        }
        failpoint("restore", "copied");

        step(&context, RestoreStep::PauseSource).await?;
        remember().await?;
        self.record(&context, Phase::Replacing).await?;
        let replaced = async {
            let paths = placements.iter().filter_map(|placement| {
                match &session.manifest.items[placement.item].kind {
                    ItemKind::HostPath { path, .. } => Some((path.clone(), placement.node.clone())),
                    _ => None,
                }
            });
            step(
                &context,
                RestoreStep::Clear {
                    paths: paths.collect(),
                },
            )
            .await?;
            install.await?;
            if placements
                .iter()
                .any(|placement| session.manifest.items[placement.item].title() == ".")
            {
                // That has replaced the whole directory.
                self.merge_files(definition, session, &placements).await?;
            }
            if let Some(path) = &self.withheld {
                directory.remove_inside(path)?;
            }
            directory.write_files(definition)?;
            if self.own.is_none() && !self.is_temporary() {
                directory.write_compose_file(definition, self.clone_id.is_some())?;
            }
            let replicas = serde_json::from_value(session.manifest.replicas.clone())?;
            context
                .submit(Change::Journal(JournalStep::Inherit(replicas)))
                .await
        };
        replaced.await.context(|| INCOMPLETE)?;
        self.record(&context, Phase::Done).await?;
        if self.own.is_some() && !self.start {
            return Ok(());
        }
        // Nothing names them while the services stop, so a prune or a node's garbage collection may have taken them.
        images::load(&*connection.host().await?, session).await?;
        self.deploy(&context, definition, &images, inherited).await
    }

    async fn deploy(
        &self,
        context: &ProjectContext<'_>,
        definition: &ProjectDefinition,
        images: &BTreeMap<String, String>,
        logins: InheritedLogins,
    ) -> Result<()> {
        let mut project = self.load(definition)?;
        images::assign(
            &*context.host,
            &mut project,
            images,
            definition.author.is_none(),
        )
        .await?;
        if !self.start {
            for (name, image) in images.iter().filter(|(name, image)| {
                project
                    .service(name)
                    .is_some_and(|service| service.image.as_ref() == Some(image))
            }) {
                out::warning(&format!(
                    "service {name} wrote its data with image {image}: make sure that the Compose file names that one"
                ));
            }
            out::note(&escape::line(&format!(
                "The data is in place: start the project with `orc up`{}",
                self.place()
            )));
            return Ok(());
        }
        if self.journal.is_some() {
            out::note("The data is in place: if the start is interrupted, continue with `orc up`");
        }

        let context = context.with_project(&project);
        let is_deployed = |name: &String| !definition.undeployed.contains(name);
        let (deployed, others): (Vec<_>, Vec<_>) =
            project.services.keys().cloned().partition(is_deployed);
        let options = Up {
            services: if others.is_empty() {
                Vec::new()
            } else {
                deployed
            },
            wait: self.verifies_within.is_some(),
            wait_timeout: self.verifies_within,
            awaits_verdict: self.journal.is_some(),
            is_restore: self.is_temporary(),
            ..Up::default()
        };
        if self.own.is_some() {
            let up = Up {
                build: BuildPolicy::Always,
                ..options
            };
            let started = step(
                &context,
                RestoreStep::Start {
                    up: Box::new(up),
                    release: None,
                    logins,
                },
            )
            .await;
            return started.context(|| "the data is in place, but `orc up` failed");
        }
        let release = RestoredRelease {
            author: definition.author.clone(),
            services: definition.images.keys().cloned().collect(),
            volumes: definition.volumes.clone(),
            repository: self
                .origin
                .as_ref()
                .map(|(repository, _)| repository.clone()),
        };
        let started = step(
            &context,
            RestoreStep::Start {
                up: Box::new(options),
                release: Some(release.into()),
                logins,
            },
        )
        .await;
        if self.verifies_within.is_some() {
            return started;
        }
        started.context(|| format!("the data is in place, but `orc up`{} failed", self.place()))?;
        out::note(&escape::line(&format!(
            "Project {} is running{}",
            project.name,
            self.place().replacen(" in ", " from ", 1)
        )));
        Ok(())
    }

    fn load(&self, definition: &ProjectDefinition) -> Result<Project> {
        if let Some(own) = &self.own {
            return Ok(Project::clone(own));
        }
        let options = LoadOptions {
            files: vec!["-".into()],
            stdin: Some(render::literal_document(definition.compose.clone())?),
            project_directory: Some(self.directory.clone()),
            project_name: Some(definition.name.clone()),
            // This enables their profiles.
            services: definition.images.keys().cloned().collect(),
            environment: environment(),
            working_dir: self.directory.clone(),
            defer_checks: true,
            was_deployed: true,
            // The files may not have been written yet.
            allow_encrypted: true,
            skip_encrypted_variables: true,
            ..LoadOptions::default()
        };
        let mut project = load(&options)
            .context(|| "load the project's definition")?
            .project;
        project.selected = self
            .origin
            .as_ref()
            .and_then(|(_, environment)| environment.clone());
        project.files = if self.files.is_empty() {
            vec![self.directory.join("compose.yaml")]
        } else {
            self.files.clone()
        };
        Ok(project)
    }

    /// By default where the project runs now, or else where it ran, if this host is a manager.
    async fn choose_location(
        &self,
        connection: &dyn Connection,
        definition: &ProjectDefinition,
        project: &Project,
    ) -> Result<Location> {
        let location = match (
            select::locate(connection, project, None).await?.deployment,
            self.location,
        ) {
            (Deployment::Both, _) => {
                return Err(Error::conflict(
                    "the project exists both on this host and on the cluster: remove one with `orc down`",
                ));
            }
            (_, Some(location)) | (Deployment::Only(location), None) => location,
            _ if definition.author.is_some() => Location::Cluster,
            _ if definition.cluster
                && orc_compose::state::target::is_manager(&*connection.membership().await?)
                    .await? =>
            {
                Location::Cluster
            }
            _ => Location::Host,
        };
        if location == Location::Cluster {
            orc_apply::connect::ensure_cluster(&*connection.membership().await?).await?;
        }
        Ok(location)
    }
}

/// Restores one volume or path as a new volume of the daemon's host.
pub async fn extract(
    connection: &dyn Connection,
    session: &Session,
    item: &str,
    volume: &Name,
) -> Result<()> {
    if connection
        .host()
        .await?
        .inspect_volume(volume.as_str())
        .await
        .is_ok()
    {
        return Err(Error::conflict(format!(
            "volume {volume} already exists: choose another name"
        )));
    }
    let replica = session.stage(session.find_item(item)?, "").await?;
    let destination = Destination {
        source: Source::volume(volume.as_str()),
        is_file: false,
        spec: VolumeSpec::default(),
        anonymous: false,
        replace: false,
        keep_as: None,
        preserved: Vec::new(),
        secret_files: Vec::new(),
    };
    connection
        .backups()
        .await?
        .install("", &replica.id, destination)
        .await
}

/// Fails while the cluster is switching one of `volumes` to another node.
async fn check_replace(context: &ProjectContext<'_>, volumes: &[&str]) -> Result<()> {
    if context.location == Location::Host {
        return Ok(());
    }
    let cluster = context.connection.membership().await?.volumes().await?;
    let moves = cluster
        .cluster_volumes()
        .await?
        .into_iter()
        .map(|copy| (copy.name, copy.journal));
    let failovers = cluster
        .standbys()
        .await?
        .into_iter()
        .map(|standby| (standby.volume, standby.journal));
    moves
        .chain(failovers)
        .filter(|(name, _)| volumes.contains(&name.as_str()))
        .filter_map(|(_, entry)| entry)
        .try_for_each(|entry| entry.check(Access::Replace))
}

async fn step(context: &ProjectContext<'_>, step: RestoreStep) -> Result<()> {
    context.submit(Change::Restore(step)).await.map(drop)
}

/// The logins of a project's services, which are removed with them.
async fn logins(connection: &dyn Connection, project: &str) -> Result<InheritedLogins> {
    let secrets = objects::secrets(connection, project).await?;
    let login = |secret| {
        Some((
            registry::used_as(secret).1.to_owned(),
            registry::login(secret)?,
        ))
    };
    Ok(secrets.iter().filter_map(login).collect())
}
