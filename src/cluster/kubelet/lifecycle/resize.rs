//! In-place resize: detects when the CPU or memory of a running container or of the sandbox differs from the pod spec.

use k8s_openapi::api::core::v1::ResourceRequirements;
use orc_host::container::Resources;
use orc_reconcile::object::ResourceExt;

use crate::attempt::{Attempt, strip_runtime_prefix};
use crate::desired::{DesiredPod, PodContainer};
use crate::pod_state::PodState;
use crate::translate::resources::{pod_resources, resources};

/// A pending change of resource limits.
pub(crate) struct Resize {
    pub(crate) resources: Resources,
    /// Whether the container's `resizePolicy` requires a restart for this change.
    pub(crate) needs_restart: bool,
}

/// A pending change of the pod's own limits.
pub(crate) struct SandboxResize {
    pub(crate) resources: Box<Resources>,
    /// Whether a limit rises. That must precede the resize of the containers, and a fall must follow it.
    pub(crate) is_growing: bool,
}

pub(crate) fn is_in_progress(state: &PodState, desired: &DesiredPod) -> bool {
    is_any_container_pending(state, desired) || pending_for_sandbox(state, desired).is_some()
}

pub(crate) fn pending_for_sandbox(state: &PodState, desired: &DesiredPod) -> Option<SandboxResize> {
    if desired.pod.generation() <= 1 {
        return None;
    }
    let wanted = pod_resources(desired).ok()??;
    let current = state
        .sandbox
        .as_ref()?
        .spec
        .resources
        .clone()
        .unwrap_or_default();
    let amounts = |of: &Resources| [of.nano_cpus, of.memory_bytes, of.cpu_shares];
    (amounts(&wanted) != amounts(&current)).then(|| SandboxResize {
        is_growing: wanted.nano_cpus > current.nano_cpus
            || wanted.memory_bytes > current.memory_bytes,
        resources: wanted,
    })
}

pub(crate) fn is_any_container_pending(state: &PodState, desired: &DesiredPod) -> bool {
    desired.containers.iter().any(|container| {
        let attempt = state.running_attempt(container);
        attempt.is_some_and(|attempt| pending(desired, container, attempt).is_some())
    })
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
    // A memory request is no cgroup setting, so only the status has the previous one.
    let request = |resources: Option<&ResourceRequirements>| {
        orc_scheduler::Resources::parse(resources.and_then(|all| all.requests.as_ref()))
            .memory_bytes
    };
    let has_new_request = desired.container_statuses().any(|reported| {
        strip_runtime_prefix(reported.container_id.as_deref()) == attempt.id
            && reported.resources.is_some()
            && request(reported.resources.as_ref()) != request(container.spec.resources.as_ref())
    });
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
            memory || has_new_request
        }
    });
    (cpu || memory || needs_restart).then_some(Resize {
        resources: wanted,
        needs_restart,
    })
}
