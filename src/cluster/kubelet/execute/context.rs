//! The state and dependencies that a pod operation runs with.

use std::sync::Arc;

use orc_host::image::Image;

use crate::desired::{DesiredPod, PodContainer};
use crate::pod_state::PodState;
use crate::shared::Shared;

/// Everything that an operation needs to run.
pub(crate) struct OperationContext {
    pub(crate) shared: Arc<Shared>,
    /// The pod's UID.
    pub(crate) uid: String,
    /// A snapshot of the pod's state from when the operation began.
    pub(crate) state: PodState,
}

impl OperationContext {
    /// `None` if the pod is gone from the API.
    pub(crate) fn desired_pod(&self) -> Option<&Arc<DesiredPod>> {
        self.state.desired_pod()
    }

    /// The pod and its container with this name.
    pub(crate) fn container(&self, name: &str) -> Option<(&Arc<DesiredPod>, &PodContainer)> {
        let desired = self.desired_pod()?;
        Some((desired, desired.container(name)?))
    }

    /// The resolved image for the container's next attempt.
    pub(crate) fn image(&self, container: &str) -> Option<&Arc<Image>> {
        self.state.transient.images.get(container)
    }
}
