//! The operations that the agent performs for a pod. Each prints as one line.

use std::fmt;
use std::time::Duration;

use orc_base::Time;

use crate::pod_state::OperationKey;
use crate::probe::schedule::ProbeKind;

/// In all variants, `container` is the container's name in the pod spec, and `id` is the engine's container
/// ID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Checks that the pod fits the node, and fails it otherwise.
    Admit,
    CreateSandbox,
    PullImage {
        container: String,
    },
    /// Creates the volumes and writes their changed content.
    SyncVolumes,
    /// Creates and starts a container, and runs its `postStart` hooks.
    Start {
        container: String,
        restart_count: u32,
        /// The restart delay that applies when this attempt exits.
        backoff: Duration,
    },
    /// Runs the `preStop` hooks, sends the stop signal, and kills the container at the deadline.
    Stop {
        container: String,
        id: String,
        /// The kill deadline.
        until: Time,
        /// The IDs of the containers that must exit before this one gets the signal.
        after: Vec<String>,
        kind: StopKind,
    },
    Kill {
        container: String,
        id: String,
    },
    Probe {
        container: String,
        id: String,
        kind: ProbeKind,
    },
    /// Removes a superseded attempt.
    Remove {
        container: String,
        restart_count: u32,
        id: String,
    },
    /// Changes the limits of a running container.
    Resize {
        container: String,
        id: String,
        resources: Box<orc_host::container::Resources>,
    },
    /// Changes the limits of the pod's own cgroup.
    ResizeSandbox {
        id: String,
        resources: Box<orc_host::container::Resources>,
    },
    /// Removes the sandbox. The exited containers remain for inspection.
    RemoveSandbox,
    /// Removes all containers, the sandbox and the volumes.
    CleanUp,
    /// Deletes the Pod object, after cleanup.
    Delete,
}

/// What follows the stop of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopKind {
    /// It restarts, regardless of its exit code.
    Restart,
    /// Its restart policy and rules decide.
    ByPolicy,
    /// The whole pod stops. This does not wait for a `postStart` hook.
    Terminate,
}

impl Operation {
    /// Operations with the same key do not run concurrently.
    pub(crate) fn key(&self) -> OperationKey {
        match self {
            Self::CreateSandbox | Self::RemoveSandbox | Self::CleanUp => OperationKey::Sandbox,
            Self::SyncVolumes => OperationKey::Volumes,
            Self::PullImage { container } => OperationKey::Image(container.clone()),
            Self::Stop {
                id,
                kind: StopKind::Terminate,
                ..
            } => OperationKey::Termination(id.clone()),
            Self::Start { container, .. } | Self::Stop { container, .. } => {
                OperationKey::Container(container.clone())
            }
            Self::Kill { id, .. }
            | Self::Resize { id, .. }
            | Self::ResizeSandbox { id, .. }
            | Self::Remove { id, .. } => OperationKey::Attempt(id.clone()),
            Self::Probe { id, kind, .. } => OperationKey::Probe(id.clone(), *kind),
            Self::Admit | Self::Delete => OperationKey::Object,
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Admit => f.write_str("admit pod"),
            Self::CreateSandbox => f.write_str("create sandbox"),
            Self::PullImage { container } => write!(f, "pull image for {container}"),
            Self::Start {
                container,
                restart_count,
                backoff,
            } => {
                write!(f, "start {container} #{restart_count}")?;
                match backoff.as_secs() {
                    0 => Ok(()),
                    seconds => write!(f, ", restart delay {seconds}s"),
                }
            }
            Self::Stop {
                container, kind, ..
            } => match kind {
                StopKind::Restart => write!(f, "restart {container}"),
                StopKind::ByPolicy | StopKind::Terminate => write!(f, "stop {container}"),
            },
            Self::Resize { container, .. } => write!(f, "resize {container}"),
            Self::ResizeSandbox { .. } => f.write_str("resize sandbox"),
            Self::Kill { container, .. } => write!(f, "kill {container}"),
            Self::Probe {
                container, kind, ..
            } => {
                write!(f, "probe {container} {}", kind.name().to_lowercase())
            }
            Self::Remove {
                container,
                restart_count,
                ..
            } => write!(f, "remove {container} #{restart_count}"),
            Self::SyncVolumes => f.write_str("set up volumes"),
            Self::RemoveSandbox => f.write_str("release sandbox"),
            Self::CleanUp => f.write_str("clean up pod"),
            Self::Delete => f.write_str("delete Pod object"),
        }
    }
}

/// An operation and the reason for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) operation: Operation,
    pub(crate) cause: String,
}

/// Prints, for example, `start web #1, restart delay 10s (exited with code 1)`.
impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}  ({})", self.operation, self.cause)
    }
}

/// The result of one reconciliation of a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Decision {
    /// The operations to start now, concurrently.
    pub(crate) steps: Vec<Step>,
    /// When to reconcile again if nothing changes.
    pub(crate) requeue_at: Option<Time>,
    /// Nothing of the pod is left on the node or in the API, so its worker can exit.
    pub(crate) is_finished: bool,
}

impl Decision {
    pub(crate) fn push(&mut self, operation: Operation, cause: impl Into<String>) {
        self.steps.push(Step {
            operation,
            cause: cause.into(),
        });
    }

    /// Schedules the next reconciliation for `time`, unless an earlier one is scheduled.
    pub(crate) fn requeue(&mut self, time: Time) {
        self.requeue_at = Some(
            self.requeue_at
                .map_or(time, |scheduled| scheduled.min(time)),
        );
    }
}
