//! All that a job can reach.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use futures_util::future::LocalBoxFuture;
use orc_base::{Error, Result, Time};
use orc_compose::job::definition::Definition;
use orc_compose::job::need::Need;
use orc_compose::job::notice::{Notice, Report};
use orc_compose::job::reply::Event;
use orc_compose::model::Project;
use orc_compose::model::paths::Answers;
use orc_compose::record::FileRevision;
use orc_compose::state::target;
use orc_docker_api::projects::{Caller, Tenant};
use orc_docker_api::sources::Sources;
use orc_host::Host;
use orc_host::backup::Backups;
use orc_host::swarm::{LocalNode, Membership};
use orc_host::volume::snapshot::Snapshots;
use orc_kube::Objects;
use orc_kube::credentials::ADMIN_USER;
use orc_records::ProjectRecords;

use crate::job::Job;

/// Makes a job's future, which is not `Send`.
pub type Work = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

/// What jobs need from the process that runs them.
#[async_trait]
pub trait Platform: Send + Sync {
    /// Planning must not stall the daemon's other tasks, and needs a large stack.
    fn spawn(&self, work: Work) -> Result<()>;

    /// The device and inode of a directory, if the daemon can read it.
    async fn directory_identity(&self, path: &Path) -> Result<Option<(u64, u64)>>;

    /// What this machine has at the paths that a project mounts, and the digests of those that are not data. Blocks.
    fn mounted(&self, project: &Project) -> (Answers, BTreeMap<PathBuf, FileRevision>);

    async fn objects(&self) -> Result<Arc<dyn Objects>>;

    /// The daemon as an editor of `namespace` may use it.
    async fn editor(&self, namespace: &str) -> Result<Caller>;
}

#[derive(Clone)]
pub(crate) struct World {
    pub(crate) host: Arc<dyn Host>,
    pub(crate) membership: Arc<dyn Membership>,
    pub(crate) backups: Option<Arc<dyn Backups>>,
    pub(crate) sources: Option<Arc<dyn Sources>>,
    pub(crate) snapshots: Option<Arc<dyn Snapshots>>,
    pub(crate) tenant: Option<Tenant>,
    /// With the daemon's rights. `record` and `journal` apply those of the tenant.
    pub(crate) records: Arc<ProjectRecords>,
    pub(crate) platform: Arc<dyn Platform>,
    pub(crate) job: Arc<Job>,
    /// An editor chose the images, and could read an administrator's logins from the namespace.
    pub(crate) is_confined: bool,
}

impl World {
    pub(crate) fn new(
        caller: Caller,
        records: Arc<ProjectRecords>,
        platform: Arc<dyn Platform>,
        job: Arc<Job>,
    ) -> Self {
        let Caller {
            host,
            membership,
            backups,
            sources,
            snapshots,
            tenant,
        } = caller;
        Self {
            host,
            membership,
            backups,
            sources,
            snapshots,
            tenant,
            records,
            platform,
            job,
            is_confined: false,
        }
    }

    /// The project of a definition, with what the client knows about its paths and providers.
    pub(crate) fn load(&self, definition: &Definition) -> Result<Project> {
        let mut project = definition.load()?;
        project.paths = self.job.paths.clone();
        project
            .provider_outputs
            .clone_from(&self.job.inputs.provider_outputs);
        Ok(project)
    }

    /// A project that is known only by its name, so that a plan covers all that is deployed.
    pub(crate) fn named(&self, name: &str) -> Project {
        let mut project = Project::default();
        (project.name, project.paths) = (name.to_owned(), self.job.paths.clone());
        project
    }

    /// For an administrator who deploys what an editor wrote with a kubeconfig.
    pub(crate) async fn confined(&self, project: &str) -> Result<Self> {
        let namespace = orc_swarm::names::label(project);
        let authorize = Arc::new(|_, _| Box::pin(async { Ok(()) }) as _);
        let tenant = Some(Tenant {
            user: ADMIN_USER.to_owned(),
            namespace: namespace.clone(),
            authorize,
        });
        let caller = Caller {
            tenant,
            ..self.platform.editor(&namespace).await?
        };
        Ok(Self {
            is_confined: true,
            ..Self::new(
                caller,
                self.records.clone(),
                self.platform.clone(),
                self.job.clone(),
            )
        })
    }

    /// Whether it is limited to a namespace, and so has no access to the daemon's own containers and files.
    pub(crate) fn is_scoped(&self) -> bool {
        self.tenant.is_some()
    }

    /// The user's credentials for the registry of `image`. The host's requests for that image then have them too.
    pub(crate) fn login(&self, image: &str) -> Option<orc_host::image::Credentials> {
        (!self.is_confined).then(|| self.job.login(image)).flatten()
    }

    pub(crate) fn backups(&self) -> Result<&dyn Backups> {
        self.backups
            .as_deref()
            .ok_or_else(|| Error::denied("backups need the daemon's socket"))
    }

    /// See [`Job::warn_once`].
    pub(crate) fn warn_once(&self, text: String) {
        self.job.warn_once(text, "");
    }

    pub(crate) fn now(&self) -> Time {
        self.records.clock.now()
    }

    pub(crate) async fn is_manager(&self) -> Result<bool> {
        target::is_manager(&*self.membership).await
    }

    pub(crate) async fn local_node(&self) -> Result<Option<LocalNode>> {
        target::local_node(&*self.membership).await
    }

    pub(crate) async fn active_node(&self) -> Result<LocalNode> {
        target::active_node(&*self.membership).await
    }

    /// Has the client start a cluster of one node if there is none.
    pub(crate) async fn ensure_cluster(&self) -> Result<()> {
        if target::has_cluster(&*self.membership).await? {
            return Ok(());
        }
        self.job.need(Need::Cluster)
    }
}

impl Report for World {
    fn warn(&self, text: &str) {
        self.job.send(Event::Warning(text.to_owned()));
    }

    fn notice(&self, notice: Notice) {
        self.job.send(Event::Notice(notice));
    }
}
