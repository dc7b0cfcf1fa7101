//! Tasks: the template in a service's spec, and the instances that are created from it.

use std::collections::BTreeMap;
use std::net::IpAddr;

use orc_base::Time;
use serde::{Deserialize, Serialize};

use crate::container::{ContainerSpec, NetworkMode, Resources};
use crate::exec::ExecSpec;
use crate::image::Credentials;
use crate::stream::LogLine;
use crate::swarm::{ServicePort, SourceFile};

/// A task template: a container and its placement.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskSpec {
    /// Also holds the task's limits, networks (by ID), aliases and restart policy. Secrets and configs have
    /// their own fields.
    pub container: ContainerSpec,
    /// Registry credentials for pulling the image. An update without credentials keeps the previous ones.
    /// Never returned.
    #[serde(skip)]
    pub credentials: Option<Credentials>,
    pub secrets: Vec<SourceFile>,
    pub configs: Vec<SourceFile>,
    /// Resources reserved on the node. Limits are in `container`.
    pub reservation: Resources,
    /// Placement constraints, such as `node.labels.zone == a`.
    pub constraints: Vec<String>,
    /// The image's platforms, such as `linux/arm64`; empty if unknown. The task is scheduled only on nodes
    /// that support one of them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub platforms: Vec<String>,
    /// Spread preferences, such as `node.labels.zone`.
    pub spread: Vec<String>,
    /// Maximum replicas per node. Zero is unlimited.
    pub max_per_node: u64,
    /// Changing this value replaces all tasks.
    pub force_update: u64,
    /// Lifecycle hooks.
    pub hooks: Hooks,
    /// Sidecar containers. Compose and Kubernetes support them; Swarm has no equivalent.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "beside")]
    pub sidecars: Vec<Sidecar>,
    /// Fields that a Docker API client encoded differently than orc would. They do not affect the task.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub verbatim: Vec<Verbatim>,
}

/// A field of a Docker `TaskTemplate` that is returned exactly as the client sent it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verbatim {
    /// The JSON path of the field.
    pub path: Vec<String>,
    /// The JSON that orc generates for it. The entry is obsolete once orc generates something else.
    pub generated: String,
    /// The JSON that the client sent; `null` if it omitted the field.
    #[serde(rename = "given")]
    pub sent: String,
}

impl TaskSpec {
    /// For a sidecar, the service whose tasks it runs in. `None` for a main container.
    pub fn parent_service(&self) -> Option<&str> {
        match &self.container.network_mode {
            NetworkMode::Container(service) => Some(service),
            _ => None,
        }
    }
}

/// An additional container in each task, which shares the main container's network. It is listed as a
/// separate service that is part of the one that owns the tasks.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Sidecar {
    /// The name of the sidecar's service.
    pub name: String,
    /// Services in the same task that must start first. The value is true if they must also be healthy.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub after: BTreeMap<String, bool>,
    /// The sidecar's container. Placement is taken from the main container.
    pub task: TaskSpec,
}

/// Lifecycle hooks: commands that run sequentially in a task's container. Compose supports them; Swarm has no
/// equivalent.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Hooks {
    /// Run after the container starts. A failing hook fails the task.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub post_start: Vec<ExecSpec>,
    /// Run before the container is stopped.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pre_stop: Vec<ExecSpec>,
}

/// A log line with the IDs of its task, node and service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskLogLine {
    pub task: String,
    pub node: String,
    pub service: String,
    pub line: LogLine,
}

/// One instance of a service, running or scheduled to run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Task {
    pub id: String,
    /// The task's name in the cluster.
    pub name: String,
    /// Changes on every update.
    pub version: u64,
    pub created: Time,
    pub updated: Time,
    /// The service ID.
    pub service: String,
    /// The 1-based slot in a replicated service or job. 0 for a global task.
    pub slot: u64,
    /// The node ID. Empty until the task is scheduled.
    pub node: String,
    pub spec: TaskSpec,
    /// Whether `spec` matches the service's current spec. An update replaces the tasks where it does not.
    pub is_current: bool,
    pub state: TaskState,
    /// [`TaskState::Running`], [`TaskState::Complete`] for a job, or [`TaskState::Shutdown`] once the task is
    /// no longer wanted.
    pub desired: TaskState,
    /// When the task entered its current state.
    pub since: Time,
    /// A human-readable status.
    pub message: String,
    /// Empty if there is no error.
    pub error: String,
    /// The container ID on the task's node.
    pub container: String,
    /// The PID of the container's main process on that node.
    pub pid: Option<i32>,
    /// Set once the container has exited.
    pub exit_code: Option<i32>,
    pub address: Option<IpAddr>,
    /// Ports published in host mode on the task's node.
    pub ports: Vec<ServicePort>,
}

impl Task {
    /// The message of a running task that is healthy only by an early probe.
    pub const EARLY_HEALTH: &str = "started, and passed an early health check";

    pub fn is_health_early(&self) -> bool {
        self.message == Self::EARLY_HEALTH
    }

    /// The desired state as Docker's `desired-state` filter names it.
    pub fn desired_state_filter(&self) -> &'static str {
        match self.desired {
            TaskState::Running | TaskState::Complete => "running",
            state if state < TaskState::Running => "accepted",
            _ => "shutdown",
        }
    }
}

/// The state of a task, in Swarm's order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TaskState {
    /// Not yet scheduled.
    Pending,
    /// Assigned to a node.
    Assigned,
    /// The node is pulling the image.
    Preparing,
    Starting,
    Running,
    /// Exited successfully.
    Complete,
    /// Stopped on request.
    Shutdown,
    /// Exited with an error.
    Failed,
    /// The node could not run it.
    Rejected,
    /// Marked for removal.
    Remove,
    /// Its node is gone.
    Orphaned,
}

impl TaskState {
    /// The name used in the Docker API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Assigned => "assigned",
            Self::Preparing => "preparing",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Complete => "complete",
            Self::Shutdown => "shutdown",
            Self::Failed => "failed",
            Self::Rejected => "rejected",
            Self::Remove => "remove",
            Self::Orphaned => "orphaned",
        }
    }
}
