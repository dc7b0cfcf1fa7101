//! Compares a cluster service with the spec that the files ask for.

use orc_host::swarm::autoscale::Autoscale;
use orc_host::swarm::{ServiceMode, ServiceSpec};

/// Keeps what the files do not decide: earlier forced updates, and the autoscaler's replica count.
pub(super) fn keep_live_settings(desired: &mut ServiceSpec, live: &ServiceSpec) {
    desired.task.force_update = live.task.force_update;
    if let (ServiceMode::Replicated(_), ServiceMode::Replicated(1..)) = (desired.mode, live.mode)
        && Autoscale::from_labels(&desired.labels).is_ok_and(|found| found.is_some())
    {
        desired.mode = live.mode;
    }
}

/// Describes how two specs differ, or returns `None` if they are equivalent.
pub fn difference(existing: &ServiceSpec, desired: &ServiceSpec) -> Option<&'static str> {
    // Ignore the verbatim form in which a Docker client wrote the task, and the credentials.
    let mut existing = existing.clone();
    existing.task.verbatim.clone_from(&desired.task.verbatim);
    existing
        .task
        .credentials
        .clone_from(&desired.task.credentials);
    // Ignore platforms if one side does not have them, as after an upgrade.
    if !existing.has_platforms() || !desired.has_platforms() {
        existing.task.platforms.clone_from(&desired.task.platforms);
        for (existing, desired) in existing
            .task
            .sidecars
            .iter_mut()
            .zip(&desired.task.sidecars)
        {
            existing.task.platforms.clone_from(&desired.task.platforms);
        }
    }
    let with_desired_task = ServiceSpec {
        task: desired.task.clone(),
        ..existing.clone()
    };
    match existing == *desired {
        true => None,
        false if existing.task.container.image != desired.task.container.image => {
            Some("image changed")
        }
        false if with_desired_task != *desired => Some("ports, scale or update settings changed"),
        false => Some("task template changed"),
    }
}
