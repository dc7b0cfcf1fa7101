//! Compares observed containers with their service definitions and with wait conditions.

use orc_host::container::{
    Container, HealthStatus, MountKind, RestartPolicy, SCHEDULE_LABEL, State,
};
use orc_host::ingress::replacement::final_name;

use crate::lower;
use crate::model::Project;
use crate::model::schedule::ScheduleSettings;
use crate::model::service::{Condition, Service};
use crate::plan::{Up, WaitCondition};
use crate::provider::variables;
use crate::state::config_hash;
use crate::state::labels;
use crate::state::observe::{Observed, label};

/// Returns the reason a container must be recreated, or `None` if it is up to date.
pub fn divergence(
    project: &Project,
    service: &Service,
    observed: &Observed,
    container: &Container,
) -> Option<&'static str> {
    let hash = label(container, labels::CONFIG_HASH);
    if !hash.is_some_and(|hash| config_hash::matches(service, observed, hash)) {
        return Some("configuration changed");
    }
    if label(container, labels::FILES) != service.labels.get(labels::FILES).map(String::as_str) {
        return Some("project file changed");
    }
    let schedule = service.schedule.as_ref().map(ScheduleSettings::label);
    if schedule.as_ref().or(service.labels.get(SCHEDULE_LABEL))
        != container.spec.labels.get(SCHEDULE_LABEL)
    {
        return Some("schedule changed");
    }
    if service.identity_label().as_ref() != container.spec.labels.get(orc_identity::LABEL) {
        return Some("identity changed");
    }
    let wanted = variables::inputs_digest(project, service);
    // A container created without the label is assumed to have the current inputs.
    let inputs = label(container, labels::INPUTS).unwrap_or(&wanted);
    if variables::all_resolved(project, service) && inputs != wanted {
        return Some("secret, config, seccomp profile or provider variable changed");
    }
    let name = service.image_name(&project.name);
    let image = observed
        .image(&container.image_id)
        .and_then(|current| observed.variant(&name, &current.architecture))
        .or_else(|| observed.image(&name));
    if image.is_some_and(|image| image.id != container.image_id) {
        return Some("image changed");
    }
    if !is_attached(project, service, container) {
        return Some("network changed");
    }
    if !has_volumes(project, service, container) {
        return Some("volume changed");
    }
    if !mounts_current_images(service, observed, container) {
        return Some("mounted image changed");
    }
    None
}

/// Whether the container is attached to each of the service's networks. Assumed true if it reports no
/// endpoints.
fn is_attached(project: &Project, service: &Service, container: &Container) -> bool {
    if service.network_mode.is_some() || container.endpoints.is_empty() {
        return true;
    }
    service.networks.keys().all(|key| {
        let name = lower::network_name(project, key);
        let mut endpoints = container.endpoints.iter();
        endpoints.any(|endpoint| endpoint.network_name == name)
    })
}

fn has_volumes(project: &Project, service: &Service, container: &Container) -> bool {
    service
        .volumes
        .iter()
        .filter(|volume| volume.kind == "volume")
        .all(|volume| {
            let wanted = volume
                .source
                .as_deref()
                .filter(|source| !source.is_empty())
                .and_then(|key| project.volumes.get(key))
                .map(|volume| volume.name.as_str());
            container.mounts.is_empty()
                || container.mounts.iter().any(|mount_point| {
                    mount_point.kind == MountKind::Volume
                        && mount_point.target == volume.target
                        && wanted.is_none_or(|wanted| mount_point.name.as_deref() == Some(wanted))
                })
        })
}

/// The name of a replacement while the old container still holds the final name, in docker compose's format.
pub(crate) fn temporary_name(old_id: &str, name: &str) -> String {
    format!("{}_{name}", &old_id[..old_id.len().min(12)])
}

/// Whether `candidate` is the [`temporary_name`] of `name`.
pub(crate) fn is_temporary_name(candidate: &str, name: &str) -> bool {
    candidate != name && final_name(candidate) == name
}

/// Returns a service's containers, excluding replacements that an interrupted `up` left next to the
/// originals.
pub(crate) fn replicas<'o>(observed: &'o Observed, service: &str) -> Vec<&'o Container> {
    let all = observed.service_containers(service);
    let is_pending = |container: &Container| {
        all.iter()
            .any(|old| is_temporary_name(&container.name, &old.name))
    };
    all.iter()
        .copied()
        .filter(|container| !is_pending(container))
        .collect()
}

/// Whether the container mounts the current versions of the service's image volumes. Images that are not
/// present are ignored.
fn mounts_current_images(service: &Service, observed: &Observed, container: &Container) -> bool {
    let mounts = service
        .volumes
        .iter()
        .filter(|volume| volume.kind == "image");
    mounts
        .filter_map(|volume| Some((volume, observed.image(volume.source.as_deref()?)?)))
        .all(|(volume, image)| {
            let mut mount_points = container.mounts.iter();
            mount_points
                .find(|mount_point| {
                    mount_point.kind == MountKind::Image && mount_point.target == volume.target
                })
                .is_none_or(|mount_point| mount_point.source == image.id)
        })
}

/// Whether the container is running, or will run again without intervention.
pub(crate) fn is_up(container: &Container) -> bool {
    container.state.is_active() || container.details.next_run.is_some()
}

/// Whether `up` and `start` try to start the container. For a paused one the start deliberately fails,
/// because its service is not responding.
pub(crate) fn needs_start(container: &Container) -> bool {
    !is_up(container) || matches!(container.state, State::Paused { .. })
}

/// Whether a container whose namespaces or volumes this one shares has been removed or recreated since.
pub(crate) fn shared_container_changed(
    service: &Service,
    observed: &Observed,
    container: &Container,
) -> bool {
    service.shared_services().any(|other| {
        let shared = observed.service_containers(other);
        shared
            .first()
            .is_none_or(|shared| shared.created > container.created)
    })
}

/// Returns the service whose namespaces a running container has lost, because that service has stopped or
/// restarted since.
pub(crate) fn lost_namespaces<'s>(
    service: &'s Service,
    observed: &Observed,
    container: &Container,
) -> Option<&'s str> {
    let started = |container: &Container| match container.state {
        State::Running { started_at, .. } | State::Paused { started_at, .. } => Some(started_at),
        _ => None,
    };
    let joined = started(container)?;
    [
        &service.network_mode,
        &service.ipc,
        &service.pid,
        &service.uts,
    ]
    .into_iter()
    .filter_map(|mode| mode.as_deref()?.strip_prefix("service:"))
    .find(|other| {
        let owners = observed.service_containers(other);
        owners
            .first()
            .is_some_and(|owner| started(owner).map_or(!is_up(owner), |since| since > joined))
    })
}

/// Whether the container exited with code 0.
pub(crate) fn has_completed(container: &Container) -> bool {
    matches!(&container.state, State::Exited { exit } if exit.code == 0)
}

/// Whether the policy leaves a container stopped after a successful exit.
pub(crate) fn stays_exited_on_success(policy: RestartPolicy) -> bool {
    matches!(policy, RestartPolicy::No | RestartPolicy::OnFailure { .. })
}

pub(crate) fn meets_condition(container: &Container, until: WaitCondition) -> bool {
    let status = container.regular_health();
    let running = matches!(container.state, State::Running { .. });
    match until {
        WaitCondition::Healthy => running && status == Some(HealthStatus::Healthy),
        WaitCondition::Completed => has_completed(container),
        WaitCondition::Ready if container.details.next_run.is_some() => true,
        WaitCondition::Ready => {
            let has_healthcheck = container.healthcheck.is_some();
            let healthy = status == Some(HealthStatus::Healthy);
            (running && (healthy || !has_healthcheck))
                || (has_completed(container) && stays_exited_on_success(container.spec.restart))
        }
    }
}

/// Whether a job, or a one-shot that others wait for, has completed successfully and need not run again.
pub(super) fn is_done(
    project: &Project,
    service: &Service,
    container: &Container,
    options: &Up,
) -> bool {
    let waited_for = project.services.values().any(|other| {
        other
            .depends_on
            .get(&service.name)
            .is_some_and(|dependency| {
                dependency.condition == Condition::ServiceCompletedSuccessfully
            })
    });
    let requested = options.rerun_completed || options.services.contains(&service.name);
    (waited_for || service.is_job())
        && !requested
        && service.schedule.is_none()
        && has_completed(container)
        && lower::restart(service).is_ok_and(stays_exited_on_success)
}
