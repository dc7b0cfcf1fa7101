//! What a project runs now, in the same terms for a host and a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orc_base::Result;
use orc_host::container::{
    Container, ContainerSpec, Health, HealthStatus, Mount, SCHEDULE_LABEL, State,
};
use orc_host::network::Network;
use orc_host::swarm::slot_volumes::SlotVolumes;
use orc_host::swarm::{Service, ServiceMode, ServiceSpec, Task, TaskState, UpdateState};
use serde_json::{Value, json};

use crate::plan::{WaitCondition, compare};
use crate::record::Spec;
use crate::stack::steps::started_spec;
use crate::stack::volumes::has_generated_name;
use crate::state::deployed::{Deployed, is_stopped, is_unhealthy, is_unreachable, update_state};
use crate::state::observe::{Observed, label};
use crate::state::{digest, labels, task_containers};

/// Docker's error of a task whose process has failed.
const NON_ZERO_EXIT: &str = "task: non-zero exit";
/// The exit codes of a container that has completed or was stopped.
pub const NORMAL_EXITS: [i32; 3] = [0, 128 + 9, 128 + 15];
const FINGERPRINT_DIGITS: usize = 16;

/// The services that exist, whether or not they are started.
#[derive(Debug, Clone, Default)]
pub struct Running {
    pub services: BTreeMap<String, RunningService>,
}

#[derive(Debug, Clone)]
pub struct RunningService {
    /// Identifies the newest deployed version. Scaling, stopping and restarting do not change it.
    pub fingerprint: String,
    /// No replica has another version.
    pub is_uniform: bool,
    /// A replica of that version. On a cluster, its image ID is known only once it has been inspected.
    pub container: Container,
    /// All replicas, as far as the managers know them. Without those on nodes that are down.
    pub containers: Arc<[Container]>,
    pub spec: Spec,
    pub replicas: u64,
    /// It runs, or will run without a command.
    pub is_up: bool,
    /// All replicas are ready or have completed, without a crash.
    pub is_ready: bool,
    pub is_failing: bool,
    /// The IDs of the nodes of its tasks. Empty on a host.
    pub nodes: BTreeSet<String>,
}

impl Running {
    pub fn on_host(observed: &Observed) -> Self {
        let names = observed
            .containers
            .iter()
            .filter_map(|container| label(container, labels::SERVICE));
        let services = BTreeSet::from_iter(names)
            .into_iter()
            .filter_map(|name| Some((name.to_owned(), RunningService::on_host(observed, name)?)));
        Self {
            services: services.collect(),
        }
    }

    pub fn on_cluster(deployed: &Deployed, networks: &[Network]) -> Result<Self> {
        let services = deployed
            .services
            .iter()
            .filter(|service| deployed.one_off(service).is_none());
        let services = services.map(|service| {
            Ok((
                deployed.key(&service.spec.name).to_owned(),
                RunningService::on_cluster(deployed, service, networks)?,
            ))
        });
        Ok(Self {
            services: services.collect::<Result<_>>()?,
        })
    }

    pub fn fingerprint(&self, service: &str) -> Option<&String> {
        self.services.get(service).map(|found| &found.fingerprint)
    }
}

impl RunningService {
    fn on_host(observed: &Observed, name: &str) -> Option<Self> {
        let replicas = compare::replicas(observed, name);
        let all = || replicas.iter().copied();
        let newest = all().max_by_key(|container| container.created)?;
        let fingerprint = container_fingerprint(newest);
        let is_idle = observed
            .routes
            .get(name)
            .is_some_and(|routed| !routed.idle.is_empty());
        let is_ready = |container: &Container| {
            container.restart_count == 0
                && compare::meets_condition(container, WaitCondition::Ready)
        };
        let is_failing = |container: &Container| match &container.state {
            State::Restarting { .. } | State::Created { exit: Some(_) } => true,
            State::Exited { exit } => !NORMAL_EXITS.contains(&exit.code),
            _ => container
                .health
                .as_ref()
                .is_some_and(|health| health.status == HealthStatus::Unhealthy),
        };
        let mut spec = newest.spec.clone();
        forget_anonymous_volumes(&mut spec);
        Some(Self {
            is_uniform: observed
                .service_containers(name)
                .into_iter()
                .all(|other| container_fingerprint(other) == fingerprint),
            fingerprint,
            container: newest.clone(),
            containers: all().cloned().collect(),
            spec: Spec::Container(spec.into()),
            replicas: replicas.len() as u64,
            is_up: is_idle || all().any(compare::is_up),
            is_ready: all().all(is_ready),
            is_failing: all().any(is_failing),
            nodes: BTreeSet::new(),
        })
    }

    fn on_cluster(deployed: &Deployed, service: &Service, networks: &[Network]) -> Result<Self> {
        let mut spec = started_spec(&service.spec);
        for endpoint in &mut spec.task.container.networks {
            if let Some(network) = networks
                .iter()
                .find(|network| network.id == endpoint.network)
            {
                endpoint.network.clone_from(&network.spec.name);
            }
        }
        forget_anonymous_volumes(&mut spec.task.container);
        let tasks = deployed.replicas(service);
        let has_crashed = |task: &&Task| {
            task.exit_code
                .is_some_and(|code| !NORMAL_EXITS.contains(&code))
        };
        let is_failing = tasks.iter().any(has_crashed)
            || matches!(
                update_state(service),
                Some(UpdateState::Paused | UpdateState::RollbackPaused)
            );
        let is_ready = |task: &&Task| {
            task.is_current && matches!(task.state, TaskState::Running | TaskState::Complete)
        };
        let has_completed =
            !tasks.is_empty() && tasks.iter().all(|task| task.state == TaskState::Complete);
        let mut container = task_containers::stopped_replica(deployed, service, 1);
        if let Some(task) = tasks
            .iter()
            .find(|task| task.is_current && task.state != TaskState::Pending)
        {
            container.id.clone_from(&task.container);
        }
        Ok(Self {
            fingerprint: service_fingerprint(spec.clone())?,
            is_uniform: tasks.iter().all(|task| task.is_current),
            containers: tasks
                .iter()
                .filter(|task| !is_unreachable(task))
                .map(|task| replica_of(deployed, service, task))
                .collect(),
            container,
            replicas: match spec.mode {
                ServiceMode::Replicated(count)
                | ServiceMode::ReplicatedJob {
                    completions: count, ..
                } => count,
                ServiceMode::Global | ServiceMode::GlobalJob => 1,
            },
            is_up: !is_stopped(service)
                && (spec.is_scheduled() || !spec.mode.is_job() && !has_completed),
            is_ready: !is_failing
                && !is_stopped(service)
                && update_state(service) != Some(UpdateState::Updating)
                && (spec.is_scheduled() || !tasks.is_empty() && tasks.iter().all(is_ready)),
            is_failing,
            nodes: tasks
                .iter()
                .map(|task| task.node.clone())
                .filter(|node| !node.is_empty())
                .collect(),
            spec: Spec::Service(spec.into()),
        })
    }

    pub(super) fn is_failing_or_unready(&self) -> bool {
        self.is_failing || self.is_up && !self.is_ready
    }

    /// Greater for the service that has used its data more recently.
    pub fn recency(&self) -> impl Ord + use<> {
        let ended = match &self.container.state {
            State::Exited { exit } => Some(exit.finished_at),
            _ => None,
        };
        (self.is_up, ended, self.container.created)
    }

    /// `None` on a cluster.
    pub(super) fn hash(&self) -> Option<&str> {
        label(&self.container, labels::CONFIG_HASH)
    }
}

/// Their names belong to a replica, and not to a version of the service.
fn forget_anonymous_volumes(spec: &mut ContainerSpec) {
    for mount in &mut spec.mounts {
        let has_slots = SlotVolumes::from_mount(mount).is_some();
        if let Mount::Volume { name, labels, .. } = mount
            && (has_slots || has_generated_name(name))
        {
            name.clear();
            labels.clear();
        }
    }
}

fn is_anonymous(mount: &Mount) -> bool {
    matches!(mount, Mount::Volume { name, .. } if name.is_empty() || has_generated_name(name))
}

/// Covers what the planner compares.
fn container_fingerprint(container: &Container) -> String {
    let keys = [
        labels::CONFIG_HASH,
        labels::INPUTS,
        labels::FILES,
        SCHEDULE_LABEL,
        orc_identity::LABEL,
    ];
    let spec = &container.spec;
    fingerprint(json!([
        container.image_id,
        keys.map(|key| label(container, key)),
        BTreeSet::from_iter(spec.networks.iter().map(|endpoint| &endpoint.network)),
        Vec::from_iter(spec.mounts.iter().filter(|mount| !is_anonymous(mount))),
    ]))
}

fn service_fingerprint(mut spec: ServiceSpec) -> Result<String> {
    let mode = std::mem::take(&mut spec.mode);
    let task = &mut spec.task;
    task.force_update = 0;
    task.platforms.clear();
    task.verbatim.clear();
    task.sidecars.clear();
    task.container.mounts.retain(|mount| !is_anonymous(mount));
    Ok(fingerprint(json!([
        mode.as_str(),
        serde_json::to_value(spec)?
    ])))
}

/// Ignores empty members, so that a field that a later release adds does not change it.
fn fingerprint(mut value: Value) -> String {
    fn prune(value: &mut Value) -> bool {
        match value {
            Value::Object(members) => {
                members.retain(|_, member| prune(member));
                members.sort_keys();
                !members.is_empty()
            }
            Value::Array(items) => {
                for item in items.iter_mut() {
                    prune(item);
                }
                !items.is_empty()
            }
            Value::Null | Value::Bool(false) => false,
            _ => true,
        }
    }
    prune(&mut value);
    digest::sha256_hex(&value.to_string())[..FINGERPRINT_DIGITS].to_owned()
}

/// Adds what a task tells about its health, and that one without a node has not failed.
fn replica_of(deployed: &Deployed, service: &Service, task: &Task) -> Container {
    let mut container = task_containers::from_task(deployed, service, task);
    let status = match task.state {
        TaskState::Pending => {
            container.state = State::Created { exit: None };
            None
        }
        // As on a host, an error is something other than the process's own status.
        TaskState::Failed if task.error.starts_with(NON_ZERO_EXIT) => {
            if let State::Exited { exit } = &mut container.state {
                exit.error = None;
            }
            None
        }
        TaskState::Starting if is_unhealthy(task) => Some(HealthStatus::Unhealthy),
        TaskState::Starting => Some(HealthStatus::Starting),
        TaskState::Running
            if container
                .spec
                .healthcheck
                .as_ref()
                .is_some_and(|check| check.test != ["NONE"]) =>
        {
            Some(HealthStatus::Healthy)
        }
        _ => None,
    };
    container.details.is_health_early = task.is_health_early();
    container.health = status.map(|status| Health {
        status,
        failing_streak: 0,
        log: Vec::new(),
    });
    container
}
