//! Whether a running container has the CPU and memory that its pod asks for now.

use orc_host::container::Resources;

use crate::agent::attempt::Attempt;
use crate::agent::lower::resources::resources;
use crate::agent::unit::{DesiredPod, Unit};
use crate::object::Facts;

/// A change of limits that is due.
pub(crate) struct Resize {
    pub(crate) resources: Resources,
    /// Whether the container's `resizePolicy` wants it restarted for that.
    pub(crate) restarts: bool,
}

pub(crate) fn pending(wish: &DesiredPod, unit: &Unit, attempt: &Attempt) -> Option<Resize> {
    // A Swarm task has further limits in its annotation, and is resized by updating its service.
    let is_task = wish.pod.labels().contains_key(orc_swarm::keys::SERVICE)
        || !matches!(
            orc_swarm::extras::Extras::read(wish.pod.annotations()),
            Ok(None)
        );
    if wish.pod.generation() <= 1 || is_task || !attempt.runs() {
        return None;
    }
    let (wanted, now) = (resources(unit, &mut Vec::new()).ok()?, &attempt.resources);
    let cpu = (wanted.nano_cpus, wanted.cpu_shares) != (now.nano_cpus, now.cpu_shares);
    let memory = wanted.memory_bytes != now.memory_bytes;
    let mut policies = unit
        .container
        .resize_policy
        .iter()
        .flatten()
        .filter(|policy| policy.restart_policy == "RestartContainer");
    let restarts = policies.any(|policy| {
        if policy.resource_name == "cpu" {
            cpu
        } else {
            memory
        }
    });
    (cpu || memory).then_some(Resize {
        resources: wanted,
        restarts,
    })
}
