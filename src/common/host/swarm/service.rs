//! Services: their specs, modes, ports and update status.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use orc_base::Time;
use serde::{Deserialize, Serialize};

use crate::Host;
use crate::container::Mount;
use crate::network::Protocol;
use crate::swarm::{COMPOSE, TaskSpec};

/// The desired state of a service.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceSpec {
    /// Also the DNS name by which tasks reach the service.
    pub name: String,
    /// Labels of the service, not of its containers.
    pub labels: BTreeMap<String, String>,
    /// The template for its tasks.
    pub task: TaskSpec,
    pub mode: ServiceMode,
    pub update: Option<UpdatePolicy>,
    pub rollback: Option<UpdatePolicy>,
    /// Published ports.
    pub ports: Vec<ServicePort>,
    pub resolution: Resolution,
}

impl ServiceSpec {
    /// Whether the service is a scheduled job. Such a job has no task between runs and never completes.
    pub fn is_scheduled(&self) -> bool {
        self.labels.contains_key(crate::container::SCHEDULE_LABEL)
    }

    /// Whether the service has the label [`COMPOSE`].
    pub fn is_compose(&self) -> bool {
        self.labels
            .get(COMPOSE)
            .is_some_and(|value| value == "true")
    }

    /// Fills in unset healthcheck fields from each container's image, because nodes do not consult the image.
    /// Images that `host` does not have are skipped.
    pub async fn inherit_image_healthchecks(&mut self, host: &dyn Host) {
        let sidecars = self
            .task
            .sidecars
            .iter_mut()
            .map(|sidecar| &mut sidecar.task);
        let all = sidecars.map(|task| &mut task.container);
        for container in all.chain([&mut self.task.container]) {
            if let Ok(image) = host.inspect_image(&container.image).await
                && let Some(check) = &image.config.healthcheck
            {
                let own = container.healthcheck.take().unwrap_or_default();
                container.healthcheck = Some(own.over(check));
            }
        }
    }

    /// Whether the platforms of any of its images are known.
    pub fn has_platforms(&self) -> bool {
        self.containers().any(|task| !task.platforms.is_empty())
    }

    /// The mounts of all containers of its tasks.
    pub fn mounts(&self) -> impl Iterator<Item = &Mount> {
        self.containers().flat_map(|task| &task.container.mounts)
    }

    /// The specs of all containers in a task, the main container first.
    pub fn containers(&self) -> impl Iterator<Item = &TaskSpec> {
        let sidecars = self.task.sidecars.iter().map(|sidecar| &sidecar.task);
        std::iter::once(&self.task).chain(sidecars)
    }
}

/// How many tasks a service has, and whether they run to completion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ServiceMode {
    /// A fixed number of replicas.
    Replicated(u64),
    /// One task on each node.
    Global,
    /// Runs tasks until `completions` of them have succeeded.
    ReplicatedJob {
        /// Maximum number of tasks at a time.
        concurrent: u64,
        completions: u64,
    },
    /// One task on each node, run until it succeeds.
    GlobalJob,
}

impl ServiceMode {
    /// Whether the tasks run to completion.
    pub fn is_job(self) -> bool {
        matches!(self, Self::ReplicatedJob { .. } | Self::GlobalJob)
    }

    /// The name used in the Docker API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Replicated(_) => "replicated",
            Self::Global => "global",
            Self::ReplicatedJob { .. } => "replicated-job",
            Self::GlobalJob => "global-job",
        }
    }
}

impl Default for ServiceMode {
    fn default() -> Self {
        Self::Replicated(1)
    }
}

/// How tasks are replaced in an update or rollback.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UpdatePolicy {
    /// Tasks updated at a time. Zero means all.
    pub parallelism: u64,
    /// The delay between batches.
    pub delay: Duration,
    pub on_failure: FailureAction,
    /// How long each new task is monitored for failure.
    pub monitor: Duration,
    /// The tolerated fraction of failed tasks, from 0 to 1.
    pub max_failure_ratio: f64,
    /// The new task starts before the old one stops.
    pub start_first: bool,
}

/// What happens when an update fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FailureAction {
    #[default]
    Pause,
    Continue,
    Rollback,
}

/// How many of `total` updated tasks may fail before the failure action applies. As in Swarm, it applies
/// once the share of failed tasks exceeds `max_failure_ratio`.
pub fn allowed_failures(max_failure_ratio: f64, total: usize) -> usize {
    // 0.29 of 100 is 29, although the product of the floats is slightly less.
    (max_failure_ratio * total as f64 + 1e-9).floor() as usize
}

impl FailureAction {
    /// Parses the Docker API name; empty means the default. A rollback cannot itself be rolled back.
    pub fn parse(name: &str, is_rollback: bool) -> Option<Self> {
        match name {
            "" | "pause" => Some(Self::Pause),
            "continue" => Some(Self::Continue),
            "rollback" if !is_rollback => Some(Self::Rollback),
            _ => None,
        }
    }

    /// The name used in the Docker API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pause => "pause",
            Self::Continue => "continue",
            Self::Rollback => "rollback",
        }
    }
}

/// A published port of a service.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ServicePort {
    pub name: String,
    pub protocol: Protocol,
    /// The container port.
    pub target: u16,
    /// Allocated automatically if `None`.
    pub published: Option<u16>,
    /// Host mode: published only on the nodes that run a task, directly to that task. Otherwise published on
    /// every node (ingress mode).
    pub on_host: bool,
    /// Published only on 127.0.0.1, for processes on the nodes. Compose supports this; Swarm has no
    /// equivalent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub loopback: bool,
    /// Published on only one family, as with `0.0.0.0` or `[::]` in Compose.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub family: Option<PortFamily>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PortFamily {
    Ipv4,
    Ipv6,
}

impl ServicePort {
    /// Limits the port to a host address. Any but a loopback or an unspecified one means all addresses.
    #[must_use]
    pub fn on_address(self, address: Option<IpAddr>) -> Self {
        let family = address
            .filter(IpAddr::is_unspecified)
            .map(|address| match address {
                IpAddr::V4(_) => PortFamily::Ipv4,
                IpAddr::V6(_) => PortFamily::Ipv6,
            });
        Self {
            loopback: address.is_some_and(|address| address.is_loopback()),
            family,
            ..self
        }
    }

    /// The address that the port is limited to.
    pub fn address(&self) -> Option<IpAddr> {
        match self.family {
            _ if self.loopback => Some(Ipv4Addr::LOCALHOST.into()),
            Some(PortFamily::Ipv4) => Some(Ipv4Addr::UNSPECIFIED.into()),
            Some(PortFamily::Ipv6) => Some(Ipv6Addr::UNSPECIFIED.into()),
            None => None,
        }
    }
}

/// What a service's name resolves to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Resolution {
    /// A virtual IP that load-balances across the tasks.
    #[default]
    Vip,
    /// DNS round robin over the tasks' addresses.
    Dnsrr,
}

impl Resolution {
    /// The name used in the Docker API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Vip => "vip",
            Self::Dnsrr => "dnsrr",
        }
    }
}

/// The result of creating a service.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CreatedService {
    pub id: String,
    /// One sentence for each requested setting that is ignored.
    pub warnings: Vec<String>,
}

/// An existing service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Service {
    pub id: String,
    /// Changes on every update.
    pub version: u64,
    pub created: Time,
    pub updated: Time,
    pub spec: ServiceSpec,
    /// The spec before the last update.
    pub previous: Option<ServiceSpec>,
    /// The address that fronts the service's tasks.
    pub address: Option<IpAddr>,
    /// The address that load-balances all ports across the tasks, on each of the service's networks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub virtual_ip: Option<IpAddr>,
    /// The ports as actually published.
    pub ports: Vec<ServicePort>,
    /// The status of the last update, if any.
    pub update: Option<UpdateStatus>,
    /// The number of running tasks.
    pub running: u64,
    /// The desired number of tasks.
    #[serde(rename = "wanted")]
    pub desired: u64,
    /// The number of a job's tasks that have succeeded.
    pub completed: u64,
}

impl Service {
    /// The container specs of the current and the previous service spec.
    pub fn current_and_previous_specs(&self) -> impl Iterator<Item = &TaskSpec> {
        let specs = std::iter::once(&self.spec).chain(&self.previous);
        specs.flat_map(ServiceSpec::containers)
    }

    /// For a sidecar service, the service whose tasks it runs in. `None` if it has its own tasks.
    pub fn parent_service(&self) -> Option<&str> {
        self.spec.task.parent_service()
    }
}

/// The progress of an update or rollback.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateStatus {
    pub state: UpdateState,
    pub started: Option<Time>,
    pub completed: Option<Time>,
    /// A human-readable description of the state.
    pub message: String,
}

/// Prefix of the status message of an update whose next task cannot be scheduled. The reason follows it.
pub const UPDATE_BLOCKED_PREFIX: &str =
    "the old tasks keep running until a node fits the new ones: ";

impl Service {
    /// Returns the status message if the update is currently blocked.
    pub fn blocked_update(&self) -> Option<&str> {
        let message = self.update.as_ref()?.message.as_str();
        message
            .starts_with(UPDATE_BLOCKED_PREFIX)
            .then_some(message)
    }
}

/// The state of an update, as in Swarm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpdateState {
    Updating,
    /// Paused by a failure.
    Paused,
    Completed,
    RollbackStarted,
    /// The rollback was paused by a failure.
    RollbackPaused,
    RollbackCompleted,
}

impl UpdateState {
    /// The name used in the Docker API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Updating => "updating",
            Self::Paused => "paused",
            Self::Completed => "completed",
            Self::RollbackStarted => "rollback_started",
            Self::RollbackPaused => "rollback_paused",
            Self::RollbackCompleted => "rollback_completed",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_fails_only_above_the_ratio() {
        for (ratio, total, allowed) in [(0.0, 10, 0), (0.29, 100, 29), (0.5, 3, 1), (1.0, 4, 4)] {
            assert_eq!(
                allowed_failures(ratio, total),
                allowed,
                "{ratio} of {total}"
            );
        }
        assert_eq!(allowed_failures(0.0, usize::MAX), 0);
    }
}
