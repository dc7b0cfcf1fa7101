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
use orc_base::{Context, Error, Kind, Name, Result, fs, os};
use orc_compose::load::{LoadOptions, load};
use orc_compose::model::Project;
use orc_compose::output::render;
use orc_compose::plan::{BuildPolicy, Down, Goal, Start, Stop, Up};
use orc_compose::record::definition::PRIVATE_DIR;
use orc_host::backup::{self, Item, ItemKind, ProjectDefinition, Scope};
use orc_host::journal::Entry;
use orc_host::volume::VolumeSpec;
use orc_host::volume::snapshot::{Destination, Source};
use orc_terminal::{escape, out};

use crate::backup::claims::{Claim, MountedClaims};
use crate::backup::directory::{ProjectDirectory, selecting_files};
use crate::backup::placement::{Placement, Planner, Request, is_deployed};
use crate::backup::preflight::NOT_STARTABLE;
use crate::backup::series::{Phase, RestoreJournal};
use crate::backup::session::{Finished, Session};
use crate::backup::{editor, guards, images, objects, preflight};
use crate::connection::Connection;
use crate::data::journal;
use crate::deploy::execute::ProjectContext;
use crate::deploy::options::{RunOptions, environment};
use crate::deploy::{record, up};
use crate::handover::replicas;
use crate::protection::settings;
use crate::providers;
use crate::stack::credentials::Inherited;
use crate::target::location::{self, Deployment, Location};
use crate::target::select;

const INCOMPLETE: &str =
    "the project is stopped, and its data is incomplete until you repeat the command with --force";
/// How often, a second apart, to try replacing data that a stopping task still uses.
const INSTALL_ATTEMPTS: usize = 60;

/// In a clone's directory. It has the ID of the clone, which is all that `force` may replace.
const MARKER_FILE: &str = ".orc-clone";

pub struct Restore {
    /// The project directory, which need not exist.
    pub directory: PathBuf,
    /// The user's own Compose files in it. They and the other read-only files are left as they are.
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
    /// The project of `files`. The restored release gets its environment and its variables, such as S3 credentials.
    pub checkout: Option<Box<Project>>,
    /// For a clone into an environment: the project that is deployed with the data, as by `up --build`.
    pub own: Option<Box<Project>>,
}

impl Restore {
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
        if phase == Phase::Done {
            crate::handover::docker::clear(context).await?;
        }
        match &self.journal {
            Some(journal) => {
                journal
                    .record(
                        context.connection,
                        context.target.location() == Location::Cluster,
                        phase,
                    )
                    .await
            }
            // The next verification removes what is left of this one.
            None if self.verifies_within.is_some() => Ok(()),
            None if phase == Phase::Done => journal::finish(context).await,
            None if phase == Phase::Copying && !self.is_new_clone() => Ok(()),
            None => journal::begin(context, Entry::Clone).await,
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
            && record::read_or_empty(context)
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
            is_users_directory: !self.files.is_empty() || self.clone_id.is_some(),
            is_new_clone: self.is_new_clone() || is_foreign,
            force: self.force,
            needs_volumes: self.verifies_within.is_some(),
            only: pending
                .iter()
                .flat_map(|pending| &pending.only)
                .map(|name| session.find_item(name))
                .collect::<Result<_>>()?,
            kept_at,
        };
        let (mut placements, claims) =
            Planner::observe(request, context, definition, &session.manifest)
                .await?
                .plan()
                .await?;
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
        let origin = format!("{author} deployed this release with a kubeconfig");
        if self.files.is_empty() {
            out::warning(&format!(
                "{origin}: read its Compose file before you run `orc up` on it with your rights"
            ));
        }
        if !self.start {
            return Ok(());
        }
        if context.target.location() == Location::Host {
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
        editor::check(&context.with_project(&project))
            .await
            .context(|| origin)
    }

    async fn install_all(
        &self,
        connection: &dyn Connection,
        definition: &ProjectDefinition,
        placements: &[Placement],
        replicas: &[Finished],
    ) -> Result<()> {
        for (placement, replica) in placements.iter().zip(replicas) {
            let Destination {
                source, keep_as, ..
            } = &placement.destination;
            let installed = install(connection, placement, &replica.id).await;
            failpoint("restore", "installed");
            installed
                .context(|| source.to_string())
                .and(self.claim_directory(definition))?;
            if let Some(kept) = keep_as {
                out::note(&escape::line(&format!(
                    "Kept what {source} had in volume {kept}"
                )));
            }
        }
        Ok(())
    }

    /// Replaces some of the data, and leaves the containers and the project's files as they are.
    async fn run_partly(
        &self,
        context: &ProjectContext<'_>,
        is_resumed: bool,
        install: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let mut project = Project::default();
        project.name.clone_from(&context.project.name);
        let context = &context.with_project(&project);
        let running = context
            .target
            .running(context, &context.observe().await?)
            .await?
            .services;
        let services = Vec::from_iter(
            running
                .iter()
                .filter(|(_, service)| service.is_up)
                .map(|(name, _)| name.clone()),
        );
        self.record(context, Phase::Replacing).await?;
        stop(context, &services).await.context(|| INCOMPLETE)?;
        install.await.context(|| INCOMPLETE)?;
        self.record(context, Phase::Done).await?;
        if self.start && !is_resumed && !services.is_empty() {
            return context
                .apply(
                    &Goal::Start(Start {
                        services,
                        ..Start::default()
                    }),
                    "start",
                )
                .await
                .map(drop);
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
                && (self.files.is_empty() || !kind(&directory.path(relative))?.has_content())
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
        let (directory, project) = (ProjectDirectory(&self.directory), self.load(definition)?);
        let location = self.choose_location(connection, definition).await?;
        let context = select::open_at(connection, self.options, &project, location).await?;
        let _lock = context.lock().await?;
        let (placements, claims) = self.plan(&context, definition, session).await?;
        let partly = self
            .journal
            .as_ref()
            .map(|journal| &journal.pending)
            .filter(|pending| !pending.only.is_empty());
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
        journal::check_replace(&context, &Vec::from_iter(volumes)).await?;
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
        let claims = MountedClaims::prepare(connection, session, claims).await?;
        let install = async {
            claims.install(connection).await?;
            self.install_all(connection, definition, &placements, &staged)
                .await
        };
        if let Some(pending) = partly {
            return self
                .run_partly(&context, pending.is_replacing, install)
                .await;
        }
        let images = images::fetch(connection, session).await?;
        self.merge_files(definition, session, &placements).await?;
        self.admit(&context, definition, &images)
            .await
            .context(|| NOT_STARTABLE)?;
        let mut starting = context.clone();
        if location == Location::Cluster {
            // They are removed with their services.
            match objects::secrets(connection, &project.name).await {
                Ok(secrets) => starting.inherited_logins = Inherited::new(&secrets),
                Err(error) => out::warning(&format!("registry logins are not kept: {error}")),
            }
        }
        failpoint("restore", "copied");

        crate::source::control::pause(&context, "backup restore").await?;
        self.record(&context, Phase::Replacing).await?;
        let replaced = async {
            remove_containers(&context).await?;
            let paths = placements.iter().filter_map(|placement| {
                match &session.manifest.items[placement.item].kind {
                    ItemKind::HostPath { path, .. } => {
                        Some((path.as_path(), placement.node.as_str()))
                    }
                    _ => None,
                }
            });
            crate::data::inventory::forget_restored(&context, &Vec::from_iter(paths)).await?;
            failpoint("restore", "stopped");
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
            if self.files.is_empty() {
                directory.write_compose_file(definition, self.clone_id.is_some())?;
            }
            replicas::write(
                connection,
                &project.name,
                &serde_json::from_value(session.manifest.replicas.clone())?,
            )
            .await
        };
        replaced.await.context(|| INCOMPLETE)?;
        self.record(&context, Phase::Done).await?;

        self.start(&starting, definition, &images).await
    }

    async fn start(
        &self,
        context: &ProjectContext<'_>,
        definition: &ProjectDefinition,
        images: &BTreeMap<String, String>,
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
                "The data is in place: start the project with `orc up` in {}",
                self.directory.display()
            )));
            return Ok(());
        }
        if self.journal.is_some() {
            out::note("The data is in place: if the start is interrupted, continue with `orc up`");
        }
        let context = context.with_project(&project);
        let project = providers::resolve_variables(&context, &Up::default(), "up")
            .await
            .map_err(|failure| {
                failure
                    .error
                    .unwrap_or_else(|| Error::unavailable("interrupted"))
            })?;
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
            ..Up::default()
        };
        if self.own.is_some() {
            let options = Up {
                build: BuildPolicy::Always,
                ..options
            };
            let started = Box::pin(up::run_detached(
                &context,
                options,
                context.observe().await?,
            ))
            .await;
            return started.context(|| "the data is in place, but `orc up` failed");
        }
        let started = match definition.author {
            Some(_) => Box::pin(editor::start(&context, definition, options)).await,
            None => up::converge(&context, options, context.observe().await?, "restore").await,
        };
        let started = started.and(settings::after_restore(&context, definition).await);
        if self.verifies_within.is_some() {
            return started;
        }
        started.context(|| {
            format!(
                "the data is in place, but `orc up` in {} failed",
                self.directory.display()
            )
        })?;
        out::note(&escape::line(&format!(
            "Project {} is running from {}",
            project.name,
            self.directory.display()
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
        if let Some(checkout) = &self.checkout {
            project.selected.clone_from(&checkout.selected);
            project.environment.clone_from(&checkout.environment);
        }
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
    ) -> Result<Location> {
        let location = match (
            location::find(connection, &definition.name).await?,
            self.location,
        ) {
            (Deployment::Both, _) => {
                return Err(Error::conflict(
                    "the project exists both on this host and on the cluster: remove one with `orc down`",
                ));
            }
            (_, Some(location)) | (Deployment::Only(location), None) => location,
            _ if definition.author.is_some() => Location::Cluster,
            _ if definition.cluster && location::is_manager(connection).await? => Location::Cluster,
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
    };
    connection
        .backups()
        .await?
        .install("", &replica.id, destination)
        .await
}

/// A task on a lost node cannot be stopped, but its data is not used again.
async fn stop(context: &ProjectContext<'_>, services: &[String]) -> Result<()> {
    let stop = async |services: Vec<String>| match context
        .apply(
            &Goal::Stop(Stop {
                services,
                timeout: None,
            }),
            "stop",
        )
        .await
    {
        Err(error)
            if error.kind() == Kind::Unavailable
                && context.target.location() == Location::Cluster =>
        {
            Ok(false)
        }
        result => result.map(|_| true),
    };
    if !services.is_empty() && !stop(Vec::new()).await? {
        for service in services {
            stop(vec![service.clone()]).await?;
        }
    }
    Ok(())
}

/// Goes by name, because what runs may differ from the backup's definition.
async fn remove_containers(context: &ProjectContext<'_>) -> Result<()> {
    if !is_deployed(context).await? {
        return Ok(());
    }
    let mut project = Project::default();
    project.name.clone_from(&context.project.name);
    let context = context.with_project(&project);
    let plan = context
        .plan(&Goal::Down(Down {
            remove_orphans: true,
            ..Down::default()
        }))
        .await?;
    context.execute(&plan, "down").await
}

async fn install(connection: &dyn Connection, placement: &Placement, replica: &str) -> Result<()> {
    let (
        Placement {
            node, destination, ..
        },
        mut attempts,
    ) = (placement, 1..INSTALL_ATTEMPTS);
    while let Err(error) = connection
        .backups()
        .await?
        .install(node, replica, destination.clone())
        .await
    {
        if node.is_empty() || error.kind() != Kind::Conflict || attempts.next().is_none() {
            return Err(error);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    match destination
        .source
        .volume_name()
        .filter(|_| !node.is_empty())
    {
        Some(name) => {
            connection
                .membership()
                .await?
                .volumes()
                .await?
                .bind_volume(name, node)
                .await
        }
        None => Ok(()),
    }
}
