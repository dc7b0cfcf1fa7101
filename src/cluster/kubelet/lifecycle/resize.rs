//! In-place resize: detects when a running container's CPU or memory differs from the pod spec.

use orc_host::container::Resources;
use orc_reconcile::object::ResourceExt;

use crate::attempt::Attempt;
use crate::desired::{DesiredPod, PodContainer};
use crate::translate::resources::resources;

/// A pending change of resource limits.
pub(crate) struct Resize {
    pub(crate) resources: Resources,
    /// Whether the container's `resizePolicy` requires a restart for this change.
    pub(crate) needs_restart: bool,
}

pub(crate) fn pending(
    desired: &DesiredPod,
    container: &PodContainer,
    attempt: &Attempt,
) -> Option<Resize> {
    // A Swarm task has further limits in its annotation, and is resized by updating its service.
    let is_task = desired.pod.labels().contains_key(orc_swarm::keys::SERVICE)
        || !matches!(
            orc_swarm::extras::Extras::from_annotations(desired.pod.annotations()),
            Ok(None)
        );
    if desired.pod.generation() <= 1 || is_task || !attempt.is_running() {
        return None;
    }
    let (wanted, current) = (
        resources(container, &mut Vec::new()).ok()?,
        &attempt.resources,
    );
    let cpu = (wanted.nano_cpus, wanted.cpu_shares) != (current.nano_cpus, current.cpu_shares);
    let memory = wanted.memory_bytes != current.memory_bytes;
    let mut policies = container
        .spec
        .resize_policy
        .iter()
        .flatten()
        .filter(|policy| policy.restart_policy == "RestartContainer");
    let needs_restart = policies.any(|policy| {
        if policy.resource_name == "cpu" {
            cpu
        } else {
            memory
        }
    });
    (cpu || memory).then_some(Resize {
        resources: wanted,
        needs_restart,
    })
}
