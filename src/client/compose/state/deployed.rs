//! The services and tasks that a project has on a cluster.

use std::collections::BTreeSet;

use orc_base::Result;
use orc_host::ingress::settings::{ROUTE, RouteSettings};
use orc_host::network::Network;
use orc_host::swarm::{Service, ServiceMode, ServiceSpec, Services, Task, TaskState, UpdateState};

/// Label of a stopped service. Its value is the replica count that `start` restores.
pub const STOPPED: &str = "orc.dev/stopped-replicas";
/// Precedes the random suffix in the name of a one-off job.
pub(crate) const ONE_OFF_INFIX: &str = "-run-";
const SLUG_DIGITS: usize = 12;

/// A snapshot of a project on a cluster.
#[derive(Debug, Clone, Default)]
pub struct Deployed {
    pub project: String,
    /// Includes sidecars and one-off jobs.
    pub services: Vec<Service>,
    /// Newest first.
    pub tasks: Vec<Task>,
}

impl Deployed {
    /// Reads the services before the tasks, so no task is older than its service's state.
    pub async fn read(cluster: &dyn Services, project: &str) -> Result<Self> {
        let state = cluster.project_state(project).await?;
        Ok(Self {
            project: project.to_owned(),
            services: state.services,
            tasks: state.tasks,
        })
    }

    /// Finds a service by its name in the cluster, such as `shop_web`.
    pub fn service(&self, name: &str) -> Option<&Service> {
        self.services
            .iter()
            .find(|service| service.spec.name == name)
    }

    /// The cluster's name for a service of the Compose file.
    pub fn qualified_name(&self, key: &str) -> String {
        format!("{}_{key}", self.project)
    }

    /// The Compose file's name for a service of the cluster.
    pub fn key<'n>(&self, name: &'n str) -> &'n str {
        let rest = name.strip_prefix(self.project.as_str());
        rest.and_then(|rest| rest.strip_prefix('_')).unwrap_or(name)
    }

    /// For a job of `compose run`, the service that it was derived from and its random suffix.
    pub fn one_off<'s>(&self, service: &'s Service) -> Option<(&'s str, &'s str)> {
        let (key, slug) = self.key(&service.spec.name).rsplit_once(ONE_OFF_INFIX)?;
        let is_slug =
            slug.len() == SLUG_DIGITS && slug.bytes().all(|byte| byte.is_ascii_hexdigit());
        (is_slug && service.spec.mode.is_job()).then_some((key, slug))
    }

    /// The services that have tasks of their own, which sidecars do not.
    pub fn workloads(&self) -> impl Iterator<Item = &Service> {
        self.services
            .iter()
            .filter(|service| service.parent_service().is_none())
    }

    /// A service's tasks that are not in a terminal state, including those that are shutting down.
    pub fn active_tasks<'a>(&'a self, service: &'a Service) -> impl Iterator<Item = &'a Task> {
        let own = self.tasks.iter().filter(|task| task.service == service.id);
        own.filter(|task| task.state <= TaskState::Running)
    }

    /// A service's replicas, of any version: the active tasks, and the last task of each other slot.
    pub fn replicas<'a>(&'a self, service: &'a Service) -> Vec<&'a Task> {
        let slot = |task: &'a Task| (task.slot, (task.slot == 0).then_some(&task.node));
        let wanted = self
            .active_tasks(service)
            .filter(|task| task.desired != TaskState::Shutdown);
        let mut replicas: Vec<&Task> = wanted.collect();
        let mut taken: BTreeSet<_> = replicas.iter().map(|task| slot(task)).collect();
        let own = self.tasks.iter().filter(|task| task.service == service.id);
        // A terminated task without a container is only the record of an earlier run.
        let ended = own.filter(|task| {
            task.state > TaskState::Running
                && (task.desired != TaskState::Shutdown || !task.container.is_empty())
        });
        let mut ended: Vec<&Task> = ended.collect();
        // Tasks have creation times in whole seconds, so the order of a job's attempts is uncertain.
        ended.sort_by_key(|task| {
            (
                task.desired == TaskState::Shutdown,
                task.state != TaskState::Complete && !service.spec.is_scheduled(),
            )
        });
        replicas.extend(ended.into_iter().filter(|task| taken.insert(slot(task))));
        replicas.sort_by_key(|task| (slot(task), !task.is_current));
        replicas
    }
}

/// Whether `stop`, `kill` or `create` left the service without tasks.
pub fn is_stopped(service: &Service) -> bool {
    service.spec.labels.contains_key(STOPPED)
}

/// Whether the service was scaled to zero after its `idle_timeout`.
pub fn is_idle(service: &Service) -> bool {
    matches!(service.spec.mode, ServiceMode::Replicated(1..)) && service.desired == 0
}

pub fn update_state(service: &Service) -> Option<UpdateState> {
    service.update.as_ref().map(|update| update.state)
}

/// Refers to those of `networks` that a service joins by their IDs, as stored services do.
pub(crate) fn use_network_ids(spec: &mut ServiceSpec, networks: &[Network]) {
    for endpoint in &mut spec.task.container.networks {
        if let Some(found) = networks
            .iter()
            .find(|network| network.spec.name == endpoint.network)
        {
            endpoint.network.clone_from(&found.id);
        }
    }
}

/// The routes of a service; none if its label is invalid.
pub(crate) fn routes(spec: &ServiceSpec) -> Vec<RouteSettings> {
    let value = spec
        .labels
        .get(ROUTE)
        .and_then(|text| serde_json::from_str(text).ok());
    value
        .and_then(|value| RouteSettings::parse_all(&value).ok())
        .unwrap_or_default()
}

/// Whether a new version of the service has yet to pass as a canary.
pub(crate) fn has_canary(service: &Service) -> bool {
    update_state(service) == Some(UpdateState::Updating)
        && routes(&service.spec)
            .iter()
            .any(|route| route.canary.is_some())
}

/// Why the task's process could not be started, as with a missing executable. The prefix is Swarm's.
pub(crate) fn start_error(task: &Task) -> Option<&str> {
    task.error.strip_prefix("starting container failed: ")
}

/// Whether the task's node does not respond.
pub(crate) fn is_unreachable(task: &Task) -> bool {
    task.state == TaskState::Pending && !task.node.is_empty() && !task.error.is_empty()
}

pub(crate) fn is_unhealthy(task: &Task) -> bool {
    task.error.starts_with("unhealthy")
}
