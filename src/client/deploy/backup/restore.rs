//! Deploys a project with the data of a backup or snapshot.
//!
//! ```text
//! check ─▶ copy everything beside the live data ─▶ remove the containers ─▶ swap the data ─▶ up
//! ```
//!
//! A failure before the third step changes nothing that exists. After it, the command can be repeated.

use std::path::PathBuf;
use std::time::Duration;

use orc_archive::project::kind;
use orc_base::failpoint::failpoint;
use orc_base::{Context, Error, Kind, Result, fs, os};
use orc_compose::load::{LoadOptions, load};
use orc_compose::model::Project;
use orc_compose::output::render;
use orc_compose::plan::{Down, Goal, Up};
use orc_compose::state::labels;
use orc_host::backup::{Item, ItemKind, ProjectDefinition, Scope};
use orc_host::container::ContainerFilter;
use orc_host::swarm::Node;
use orc_host::swarm::volumes::{ClusterVolume, VolumeState};
use orc_host::volume::VolumeSpec;
use orc_host::volume::snapshot::{Destination, Source};
use orc_terminal::{escape, out};

use crate::backup::directory::ProjectDirectory;
use crate::backup::images;
use crate::backup::session::{Session, choose_node};
use crate::connection::Connection;
use crate::deploy::execute::ProjectContext;
use crate::deploy::options::{RunOptions, environment};
use crate::deploy::up;
use crate::files::{is_database, names};
use crate::handover::journal;
use crate::providers;
use crate::target::location::{self, Deployment, Location, active_node};
use crate::target::select;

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
    pub options: RunOptions,
}

/// An item that the daemon installs.
struct Placement {
    item: usize,
    node: String,
    destination: Destination,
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

    fn mark_clone(&self) -> Result<()> {
        self.clone_id
            .iter()
            .try_for_each(|id| Ok(std::fs::write(self.directory.join(MARKER_FILE), id)?))
    }

    pub async fn run(&self, connection: &dyn Connection, session: &Session) -> Result<()> {
        let Scope::Project(definition) = &session.manifest.scope else {
            return Err(Error::invalid("not a backup of a project"));
        };
        fs::create_dir_all(&self.directory, 0o755)?;
        let (directory, project) = (ProjectDirectory(&self.directory), self.load(definition)?);
        let location = self.choose_location(connection, definition).await?;
        let context = select::open_at(connection, self.options, &project, location).await?;
        let _lock = context.lock().await?;
        let placements = Planner::observe(self, &context, definition)
            .await?
            .plan(&session.manifest.items)
            .await?;
        self.mark_clone()?;

        let mut replicas = Vec::new();
        for placement in &placements {
            replicas.push(session.stage(placement.item, &placement.node).await?);
        }
        let images = images::fetch(connection, session).await?;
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
                directory
                    .merge(relative, *is_file, session.read(index).await?)
                    .await?;
            }
        }
        failpoint("restore", "copied");

        let replaced = async {
            remove_containers(&context).await?;
            crate::data::inventory::forget_restored(&context).await?;
            failpoint("restore", "stopped");
            for (placement, replica) in placements.iter().zip(&replicas) {
                install(connection, placement, &replica.id)
                    .await
                    .context(|| placement.destination.source.to_string())?;
                failpoint("restore", "installed");
            }
            self.mark_clone()?;
            directory.write_files(definition)?;
            if self.files.is_empty() {
                directory.write_compose_file(definition, self.clone_id.is_some())?;
            }
            journal::write(
                connection,
                &project.name,
                &serde_json::from_value(session.manifest.replicas.clone())?,
            )
            .await
        };
        replaced.await.context(|| "the project is stopped, and its data is incomplete until you repeat the command with --force")?;

        let mut project = self.load(definition)?;
        images::assign(&*context.host, &mut project, &images).await?;
        let context = context.with_project(&project);
        let project = providers::resolve_variables(&context, &Up::default(), "up")
            .await
            .map_err(|failure| {
                failure
                    .error
                    .unwrap_or_else(|| Error::unavailable("interrupted"))
            })?;
        let context = context.with_project(&project);
        let started = up::run_detached(&context, Up::default(), context.observe().await?).await;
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
            ..LoadOptions::default()
        };
        let mut project = load(&options)
            .context(|| "load the project's definition")?
            .project;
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
            _ if definition.cluster && location::is_manager(connection).await? => Location::Cluster,
            _ => Location::Host,
        };
        if location == Location::Cluster {
            orc_apply::connect::ensure_cluster(&*connection.membership().await?).await?;
        }
        Ok(location)
    }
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

async fn is_deployed(context: &ProjectContext<'_>) -> Result<bool> {
    Ok(match context.target.location() {
        Location::Host => !context.target.containers(context, &[]).await?.is_empty(),
        Location::Cluster => !crate::stack::services::deployed(context)
            .await?
            .services
            .is_empty(),
    })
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

/// Decides where each item goes, and finds what it would replace.
struct Planner<'a> {
    restore: &'a Restore,
    context: &'a ProjectContext<'a>,
    definition: ProjectDefinition,
    /// Whether the daemon sees the project directory.
    is_local: bool,
    /// Where the project's paths are now.
    located: Vec<Item>,
    /// These three are empty on a single host.
    local_node: String,
    nodes: Vec<Node>,
    copies: Vec<ClusterVolume>,
}

impl<'a> Planner<'a> {
    async fn observe(
        restore: &'a Restore,
        context: &'a ProjectContext<'a>,
        definition: &ProjectDefinition,
    ) -> Result<Self> {
        let (connection, mut definition) = (context.connection, definition.clone());
        definition.cluster = context.target.location() == Location::Cluster;
        for (relative, path) in &mut definition.paths {
            let absolute = ProjectDirectory(&restore.directory).path(relative);
            (path.path, path.volume) = (
                os::daemon_path(&absolute),
                names::volume(context.project, &absolute),
            );
        }
        let identity = os::file_id(&restore.directory.metadata()?);
        let mut planner = Self {
            is_local: identity.is_some()
                && connection
                    .storage()
                    .await?
                    .directory_identity(&restore.directory)
                    .await?
                    == identity,
            located: connection
                .backups()
                .await?
                .locate(Scope::Project(definition.clone().into()))
                .await?,
            restore,
            context,
            definition,
            local_node: String::new(),
            nodes: Vec::new(),
            copies: Vec::new(),
        };
        if planner.definition.cluster {
            let membership = connection.membership().await?;
            (planner.local_node, planner.nodes) = (
                active_node(connection).await?.name,
                membership.nodes().await?,
            );
            planner.copies = membership.volume_copies().await?;
        }
        Ok(planner)
    }

    async fn plan(&self, items: &[Item]) -> Result<Vec<Placement>> {
        let (mut placements, mut existing) = (Vec::<Placement>::new(), Vec::new());
        if is_deployed(self.context).await? {
            existing.push(format!("project {}", self.definition.name));
        }
        for (index, item) in items.iter().enumerate() {
            let Some(destination) = self.destination(item) else {
                continue;
            };
            let node = self.node(items, item, &destination.source);
            if placements
                .iter()
                .any(|other| other.node == node && other.destination.source == destination.source)
            {
                out::warning(&format!(
                    "{} of node {} is left out, because that node is not available",
                    item.title(),
                    item.node
                ));
                continue;
            }
            if self.has_data(&destination).await? {
                existing.push(destination.source.to_string());
            }
            placements.push(Placement {
                item: index,
                node,
                destination,
            });
        }
        let directory = ProjectDirectory(&self.restore.directory);
        existing.extend(
            self.definition
                .files
                .iter()
                .filter(|(path, file)| directory.differs(path, file))
                .map(|(path, _)| path.clone()),
        );
        if !existing.is_empty() && self.restore.is_new_clone() {
            return Err(Error::conflict(format!(
                "this would replace {}: choose another name",
                existing.join(", ")
            )));
        }
        if !existing.is_empty() && !self.restore.force {
            return Err(Error::conflict(format!(
                "this would replace {}: add --force to do that",
                existing.join(", ")
            )));
        }
        Ok(placements)
    }

    /// `None` for what the client restores.
    fn destination(&self, item: &Item) -> Option<Destination> {
        let (relative, is_file) = match &item.kind {
            ItemKind::Volume {
                spec, anonymous, ..
            } => {
                let anonymous = *anonymous && !self.definition.cluster;
                return Some(Destination {
                    source: Source::volume(&spec.name),
                    is_file: false,
                    spec: spec.clone(),
                    anonymous,
                    replace: self.restore.force,
                });
            }
            ItemKind::ProjectPath {
                relative, is_file, ..
            } => (relative, *is_file),
            ItemKind::Image { .. } | ItemKind::ClusterState { .. } => return None,
        };
        let path = self
            .definition
            .paths
            .get(relative)
            .filter(|path| path.writable)?;
        let on_disk = Source::Path(path.path.clone());
        let located = self
            .located
            .iter()
            .find(|found| found.title() == *relative)
            .and_then(Item::source);
        let source =
            match located.filter(|source| source.volume_name().is_some() || *source == on_disk) {
                Some(source) => source,
                None if self.is_local => on_disk,
                // `up` sends the client's copy.
                None if is_file && !is_database(&path.path) => return None,
                None => Source::Volume {
                    name: path.volume.clone(),
                    subpath: path
                        .path
                        .file_name()
                        .filter(|_| is_file)
                        .unwrap_or_default()
                        .to_string_lossy()
                        .into_owned(),
                },
            };
        // A read-only parent directory is restored first, and may have filled it.
        Some(Destination {
            replace: self.restore.force || source.volume_name().is_none(),
            source,
            is_file,
            spec: VolumeSpec::default(),
            anonymous: false,
        })
    }

    /// Volumes that were on one node stay together, because a task may mount several.
    fn node(&self, items: &[Item], item: &Item, source: &Source) -> String {
        if !self.definition.cluster || source.volume_name().is_none() {
            return String::new();
        }
        let current = |source: &Source| {
            let copies = self.copies.iter().filter(|copy| {
                Some(&*copy.name) == source.volume_name()
                    && copy.state <= VolumeState::PerNode
                    && copy.is_available()
            });
            copies
                .min_by_key(|copy| (copy.state, copy.node != item.node))
                .map(|copy| copy.node.clone())
        };
        let is_per_node =
            |item: &Item| matches!(item.kind, ItemKind::Volume { per_node: true, .. });
        let neighbours = items
            .iter()
            .filter(|other| other.node == item.node && !is_per_node(other))
            .filter_map(|other| self.destination(other));
        let neighbour = || {
            neighbours.into_iter().find_map(|other| match other.source {
                Source::Path(_) => Some(self.local_node.clone()),
                source => current(&source),
            })
        };
        current(source)
            .or_else(neighbour)
            .filter(|_| !is_per_node(item))
            .unwrap_or_else(|| choose_node(&self.nodes, &item.node, &self.local_node))
    }

    /// Fails for data that not even `--force` replaces.
    async fn has_data(&self, destination: &Destination) -> Result<bool> {
        let (host, project) = (&self.context.host, &self.definition.name);
        let path = match &destination.source {
            Source::Volume { name, .. } => {
                let running = host
                    .list_containers(&ContainerFilter {
                        volumes: vec![name.clone()],
                        ..ContainerFilter::default()
                    })
                    .await?;
                let containers = running.iter().filter(|user| {
                    user.spec.sandbox.is_none() && user.labels.get(labels::PROJECT) != Some(project)
                });
                let mut copies = self.copies.iter().filter(|copy| copy.name == *name);
                let services = copies
                    .clone()
                    .flat_map(|copy| &copy.services)
                    .filter(|service| !service.starts_with(&format!("{project}_")));
                if let Some(user) = containers.map(|user| &user.name).chain(services).next() {
                    return Err(Error::conflict(format!(
                        "volume {name} is in use by {user}, which is not part of the project: stop it first"
                    )));
                }
                match host.inspect_volume(name).await {
                    _ if copies.next().is_some() => return Ok(true),
                    Ok(volume) if volume.owns_data() => volume.mountpoint.into(),
                    Ok(_) => return Ok(true),
                    Err(error) if error.kind() != Kind::NotFound => return Err(error),
                    Err(_) => match destination.spec.options.get("device") {
                        Some(device) => device.into(),
                        None => return Ok(false),
                    },
                }
            }
            Source::Path(path) => path.clone(),
            Source::Image { .. } => return Ok(false),
        };
        let files = self
            .context
            .connection
            .membership()
            .await?
            .project_files("")
            .await?;
        let has_data = files
            .inspect_path(path.clone(), false)
            .await?
            .kind
            .has_content();
        if has_data
            && self.restore.files.is_empty()
            && self.restore.clone_id.is_none()
            && self.restore.directory.starts_with(&path)
        {
            return Err(Error::conflict(format!(
                "the project would replace all of {}: choose an empty place with --project-directory",
                path.display()
            )));
        }
        Ok(has_data)
    }
}
