//! A project and its target, and what a command can read about them. Changes go through [`crate::submit`].

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use orc_base::{Error, Kind, Result, os};
use orc_compose::job::reply::Deployment;
use orc_compose::job::request::{JobId, Origin};
use orc_compose::model::Project;
use orc_compose::model::provider::ProviderOutputs;
use orc_compose::plan::Up;
use orc_compose::record::{Location, Record, Running};
use orc_compose::state::deployed::Deployed;
use orc_compose::state::labels;
use orc_compose::state::observe::Observed;
use orc_compose::state::target::{self, TargetView};
use orc_docker_api::sources::is_in_checkout;
use orc_host::Host;
use orc_host::container::Container;
use orc_host::event::{Event, EventFilter};
use orc_host::stream::Stream;
use orc_host::swarm::Services;
use orc_host::swarm::claims::CLAIM_DRIVER;
use orc_host::swarm::volumes::{ClusterVolume, VolumeState};
use orc_host::volume::project_files::PathState;
use orc_host::volume::{LOCAL, Volume};
use orc_terminal::out;

use crate::connection::Connection;
use crate::options::RunOptions;
use crate::stack::events;

/// The open stream of a command's latest job, which keeps the project's lock.
pub(crate) type Turn = tokio::sync::Mutex<Option<(JobId, Stream<orc_compose::job::reply::Event>)>>;

#[derive(Clone)]
pub struct ProjectContext<'a> {
    /// How plans are displayed.
    pub options: RunOptions,
    pub project: &'a Project,
    pub connection: &'a dyn Connection,
    /// The daemon's engine, which also runs the builds.
    pub host: Arc<dyn Host>,
    pub location: Location,
    /// Confirms all prompts.
    pub yes: bool,
    pub origin: Origin,
    /// The user has named the target.
    pub(crate) is_target_chosen: bool,
    /// Where the project ran when it was opened, if that was asked.
    pub(crate) deployment: Option<Deployment>,
    /// Set if several requests share the lock.
    pub(crate) turn: Option<Rc<Turn>>,
    /// Providers run once for each command.
    pub(crate) provider_outputs: Rc<RefCell<ProviderOutputs>>,
}

impl ProjectContext<'_> {
    /// The same target with another version of the project.
    pub fn with_project<'p>(&'p self, project: &'p Project) -> ProjectContext<'p> {
        ProjectContext {
            project,
            ..self.clone()
        }
    }

    #[must_use]
    pub fn with_yes(self, yes: bool) -> Self {
        Self { yes, ..self }
    }

    /// Its requests keep the project's lock, once one has taken it, until it and its clones are dropped.
    #[must_use]
    pub fn keeping_lock(&self) -> Self {
        Self {
            turn: Some(self.turn.clone().unwrap_or_default()),
            ..self.clone()
        }
    }

    pub(crate) async fn services(&self) -> Result<Arc<dyn Services>> {
        self.connection.membership().await?.services().await
    }

    /// Fails if the project runs only on the other target.
    pub(crate) fn check_location(&self) -> Result<()> {
        let is_wrong = self.deployment == Some(Deployment::Only(self.location.other()));
        Error::all(is_wrong.then(|| self.location.wrong_target(&self.project.name)))
    }

    /// Empty if the project has none. Fails with `Invalid` if it is damaged.
    pub async fn record(&self) -> Result<Record> {
        self.connection
            .projects()
            .await?
            .record(&self.project.name, self.location)
            .await
    }

    /// Like [`Self::record`], but a damaged record is empty.
    pub(crate) async fn record_or_empty(&self) -> Result<Record> {
        match self.record().await {
            Err(error) if error.kind() == Kind::Invalid => {
                out::warning(&format!("{error}: rebuilding it from what runs"));
                Ok(Record::default())
            }
            result => result,
        }
    }

    async fn view<T>(&self, read: impl AsyncFnOnce(TargetView<'_>) -> Result<T>) -> Result<T> {
        let membership = &*self.connection.membership().await?;
        read(TargetView {
            host: &*self.host,
            membership,
            project: self.project,
            location: self.location,
        })
        .await
    }

    pub(crate) async fn observe(&self) -> Result<Observed> {
        self.view(async |view| view.observe().await).await
    }

    pub(crate) async fn running(&self, observed: &Observed) -> Result<Running> {
        self.view(async |view| view.running(observed).await).await
    }

    /// Whether the daemon has no trace of a project that the user has selected only by its name.
    pub async fn is_unknown_name(&self) -> bool {
        let is_unknown = async || {
            let (name, networks) = (&self.project.name, self.host.list_networks().await?);
            let mut owners = networks
                .iter()
                .map(|network| network.spec.labels.get(labels::PROJECT));
            Ok::<_, orc_base::Error>(
                !owners.any(|owner| owner == Some(name)) && self.is_empty().await?,
            )
        };
        self.project.files.is_empty() && is_unknown().await.unwrap_or(false)
    }

    /// Whether the project has no container, volume or revision.
    pub(crate) async fn is_empty(&self) -> Result<bool> {
        Ok(self.containers(&[]).await?.is_empty()
            && self.volumes().await?.is_empty()
            && self.record().await?.revisions.is_empty())
    }

    /// The project's containers, including at least those of `services`. Their IDs are valid on [`Self::host`].
    pub async fn containers(&self, services: &[String]) -> Result<Vec<Container>> {
        self.view(async |view| view.containers(services).await)
            .await
    }

    pub(crate) async fn deployed(&self) -> Result<Deployed> {
        target::deployed(&*self.connection.membership().await?, &self.project.name).await
    }

    /// All copies of all volumes that the cluster knows.
    pub(crate) async fn cluster_volumes(&self) -> Result<Vec<ClusterVolume>> {
        let membership = self.connection.membership().await?;
        if target::has_cluster(&*membership).await? {
            membership.volume_copies().await
        } else {
            Ok(Vec::new())
        }
    }

    pub async fn volumes(&self) -> Result<Vec<Volume>> {
        let name = &self.project.name;
        if self.location == Location::Host {
            let mut volumes = self.host.list_volumes().await?;
            volumes.retain(|volume| volume.labels.get(labels::PROJECT) == Some(name));
            return Ok(volumes);
        }
        let mut copies = self.connection.membership().await?.volume_copies().await?;
        copies.retain(|copy| copy.project == *name && copy.state <= VolumeState::PerNode);
        copies.dedup_by(|a, b| a.name == b.name);
        Ok(Vec::from_iter(copies.into_iter().map(|copy| {
            Volume {
                driver: if copy.has_storage_class() {
                    CLAIM_DRIVER
                } else {
                    LOCAL
                }
                .to_owned(),
                name: copy.name,
                ..Volume::default()
            }
        })))
    }

    /// The events of the project's containers.
    pub async fn events(&self, filter: EventFilter) -> Result<Stream<Event>> {
        match self.location {
            Location::Host => self.host.events(filter).await,
            Location::Cluster => {
                events::watch(self.services().await?, &self.project.name, filter).await
            }
        }
    }

    /// `None` if the node does not answer.
    pub(crate) async fn inspect_path(&self, node: &str, path: &Path) -> Option<PathState> {
        if is_in_checkout(path) {
            return Some(PathState::default());
        }
        let files = self
            .connection
            .membership()
            .await
            .ok()?
            .project_files(node)
            .await
            .ok()?;
        files.inspect_path(path.to_owned(), false).await.ok()
    }

    /// Whether the daemon sees the same project directory as the client.
    pub(crate) async fn shares_directory(&self) -> Result<bool> {
        let directory = &self.project.working_dir;
        let own = directory
            .metadata()
            .ok()
            .and_then(|found| os::file_id(&found));
        Ok(own.is_some()
            && self
                .connection
                .storage()
                .await?
                .directory_identity(directory)
                .await?
                == own)
    }

    /// See [`crate::group::Member::copy_images`]. Does nothing outside a context group, or with a kubeconfig.
    pub async fn copy_group_images(&self, up: &Up) -> Result<bool> {
        let Some(member) = self
            .connection
            .member()
            .filter(|_| !self.connection.is_scoped())
        else {
            return Ok(false);
        };
        let membership = self.connection.membership().await?;
        member
            .copy_images(
                &self.host,
                &*membership,
                self.project,
                up,
                self.options.dry_run,
            )
            .await
    }
}
