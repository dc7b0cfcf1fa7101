//! The observed state of the engine containers that belong to a pod.

use std::time::Duration;

use orc_base::Time;
use orc_host::container::{
    Container, Exit, HEALTH_ON_FAILURE_LABEL, HealthStatus, Resources, State, UserIds,
};

use crate::naming::AttemptMeta;

/// The engine events that change a container's state.
pub(crate) const LIFECYCLE_EVENTS: [&str; 5] = ["start", "restart", "die", "oom", "destroy"];

/// One engine container: an attempt, in CRI's sense, to run a container of the pod spec.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Attempt {
    /// The engine's container ID.
    pub(crate) id: String,
    pub(crate) meta: AttemptMeta,
    pub(crate) image_id: String,
    pub(crate) user: Option<UserIds>,
    /// The sandbox ID. Empty if the engine no longer has the container.
    pub(crate) sandbox: String,
    pub(crate) state: AttemptState,
    /// The resource limits currently in effect.
    pub(crate) resources: Box<Resources>,
    /// The termination message.
    pub(crate) message: Option<String>,
    /// The termination reason from the pod status, for a container that the engine no longer has.
    pub(crate) reported_reason: Option<String>,
    pub(crate) health: Health,
}

/// Maximum number of characters of health check output in a pod's status.
const MAX_HEALTH_OUTPUT_CHARS: usize = 512;

/// The result of the engine's health check, which only tasks have.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Health {
    /// The check passes, or there is none.
    Passing,
    /// Only an early probe has passed. That makes the container ready, but does not release others.
    Early,
    /// The check has no result yet.
    Starting,
    Failing {
        /// The output of the last probe.
        output: String,
        /// The container is configured to restart when it is unhealthy.
        should_restart: bool,
    },
}

impl Health {
    fn from_container(container: &Container) -> Self {
        let Some(health) = &container.health else {
            return if container.healthcheck.is_some() {
                Self::Starting
            } else {
                Self::Passing
            };
        };
        let action = container.labels.get(HEALTH_ON_FAILURE_LABEL);
        let output = health.log.last().map_or("", |probe| probe.output.trim());
        match health.status {
            HealthStatus::Healthy if container.details.is_health_early => Self::Early,
            HealthStatus::Healthy => Self::Passing,
            HealthStatus::Starting => Self::Starting,
            HealthStatus::Unhealthy => Self::Failing {
                output: output.chars().take(MAX_HEALTH_OUTPUT_CHARS).collect(),
                should_restart: action.is_some_and(|action| action == "restart"),
            },
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum AttemptState {
    /// Created but not started.
    Created,
    Running {
        since: Time,
    },
    Exited(Exit),
}

impl Attempt {
    /// `None` if the agent did not create the container, or if it is being removed. Image labels are ignored,
    /// because they are untrusted.
    pub(crate) fn from_container(container: &Container) -> Option<Self> {
        let state = match &container.state {
            State::Created { exit: None } => AttemptState::Created,
            State::Running { started_at, .. } | State::Paused { started_at, .. } => {
                AttemptState::Running { since: *started_at }
            }
            State::Created { exit: Some(exit) }
            | State::Exited { exit }
            | State::Restarting { exit } => AttemptState::Exited(exit.clone()),
            State::Removing => return None,
        };
        Some(Self {
            id: container.id.clone(),
            meta: AttemptMeta::from_labels(&container.spec.labels)?,
            image_id: container.image_id.clone(),
            user: container.details.user_ids.clone(),
            sandbox: container.spec.sandbox.clone().unwrap_or_default(),
            state,
            resources: container.spec.resources.clone().into(),
            message: None,
            reported_reason: None,
            health: Health::from_container(container),
        })
    }

    /// Whether the container is known only from the pod status, and no longer to the engine.
    pub(crate) fn is_lost(&self) -> bool {
        self.sandbox.is_empty()
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(self.state, AttemptState::Running { .. })
    }

    /// The time of the latest start. A user may have restarted the container manually.
    pub(crate) fn started_at(&self) -> Option<Time> {
        match &self.state {
            AttemptState::Created => None,
            AttemptState::Running { since } => Some(*since),
            AttemptState::Exited(exit) => exit.started_at,
        }
    }

    pub(crate) fn exit(&self) -> Option<&Exit> {
        match &self.state {
            AttemptState::Exited(exit) => Some(exit),
            AttemptState::Created | AttemptState::Running { .. } => None,
        }
    }
}

/// How long the container ran before it exited.
pub(crate) fn run_duration(exit: &Exit) -> Duration {
    exit.started_at
        .map_or(Duration::ZERO, |start| exit.finished_at.since(start))
}

/// A container ID as it appears in the pod status.
pub(crate) fn container_id(id: &str) -> String {
    format!("orc://{id}")
}

/// A container ID without its `orc://` prefix.
pub(crate) fn strip_runtime_prefix(id: Option<&str>) -> &str {
    let id = id.unwrap_or_default();
    id.strip_prefix("orc://").unwrap_or(id)
}
