//! The results of pod operations.

use std::sync::Arc;

use orc_base::{Error, Kind, Result, Time};
use orc_host::container::sandbox::Sandbox;
use orc_host::image::Image;

use crate::attempt::Attempt;
use crate::probe::handler::ProbeResult;
use crate::projected::Projected;

/// The waiting reason of a failure that Kubernetes has no name for.
pub(crate) const CREATING: &str = "ContainerCreating";

/// The waiting reason of a pod whose spec this node cannot run, however often it tries.
pub(crate) const INVALID_CONFIG: &str = "CreateContainerConfigError";

/// A failed operation, with the reason to report in the pod status.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    /// A Kubernetes reason, such as `CreateContainerConfigError`.
    pub(crate) reason: &'static str,
    pub(crate) error: Error,
}

impl Failure {
    /// Returns an adapter for `map_err`.
    pub(crate) fn with_reason(reason: &'static str) -> impl FnOnce(Error) -> Self {
        move |error| Self { reason, error }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::with_reason(CREATING)(error)
    }
}

/// The result of one operation.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// Whether the node runs the pod. If not, it has failed it.
    Admission(Result<bool>),
    Sandbox(Result<Sandbox, Failure>),
    Image(Result<Arc<Image>, Failure>),
    Projected(Result<Projected, Failure>),
    /// A container was created and started.
    Started {
        /// Set if the container exists, even if it failed to start.
        attempt: Option<Attempt>,
        /// Covers creation, start and the `postStart` hooks.
        result: Result<(), Failure>,
    },
    /// Of stopping or killing a container.
    Stopped(Result<()>),
    /// Of changing the limits of a running container or of the sandbox.
    Resized(Result<()>),
    /// Of removing an old container.
    Removed(Result<()>),
    Probed {
        probe_result: ProbeResult,
        /// When the probe started.
        started_at: Time,
    },
    /// Of removing the pod's containers, sandbox and volumes.
    CleanedUp(Result<()>),
    /// Of removing only the sandbox. The exited containers remain.
    SandboxRemoved(Result<()>),
    /// Of deleting the Pod object. False if it was only marked for deletion.
    Deleted(Result<bool>),
    /// The operation panicked. The log has the details.
    Panicked,
}

pub(super) fn ignore_not_found(result: Result<()>) -> Result<()> {
    match result {
        Err(error) if error.kind() == Kind::NotFound => Ok(()),
        other => other,
    }
}
