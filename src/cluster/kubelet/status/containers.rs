//! Computes the `ContainerStatus` of one container of a pod.

use std::time::Duration;

use k8s_openapi::api::core::v1::VolumeMount;
use orc_base::Time;
use orc_base::units::format_duration;
use orc_kube::format_time;
use orc_reconcile::object::ResourceExt;
use serde_json::{Value, json};

use crate::attempt::{Attempt, AttemptState, Health, container_id};
use crate::desired::{DesiredPod, PodContainer, Role};
use crate::execute::outcome::INVALID_CONFIG;
use crate::lifecycle::outcome::{self, PodOutcome};
use crate::lifecycle::{resize, restart_all};
use crate::pod_state::{Backoff, OperationKey, PodState};
use crate::restart::RestartDecision;

/// The containers of a pod share this size for their termination messages.
const MAX_POD_MESSAGE_BYTES: usize = 12 << 10;
const DISCARDED_MESSAGE: &str = "The container is removed because RestartAllContainers in place";

/// The container's `state` in the API.
enum ContainerState<'k> {
    Running(Time),
    Terminated(&'k Attempt),
    /// The pod ended before the container started.
    Unknown,
    Waiting {
        reason: String,
        message: String,
    },
}

pub(crate) fn status(
    pod_state: &PodState,
    desired: &DesiredPod,
    container: &PodContainer,
    now: Time,
) -> Value {
    let last = pod_state.last_attempt(container.name());
    let state = container_state(pod_state, desired, container, now);
    let last_terminated = match (&state, last) {
        (ContainerState::Waiting { .. }, Some(last)) if last.exit().is_some() => Some(last),
        _ => previous_run(pod_state, container),
    };
    let max_message = MAX_POD_MESSAGE_BYTES / desired.containers.len();
    let last_state = last_terminated.map_or(json!({}), |run| {
        let mut terminated = terminated(run, max_message);
        if pod_state.transient.discarded.contains(&run.id) {
            terminated["exitCode"] = 137.into();
            terminated["reason"] = restart_all::REASON.into();
            terminated["message"] = DISCARDED_MESSAGE.into();
        }
        json!({ "terminated": terminated })
    });
    let mut status = json!({
        "name": container.name(),
        "image": last.map_or(container.image(), |last| last.meta.image.as_str()),
        "imageID": last.map_or("", |last| last.image_id.as_str()),
        "ready": is_ready(pod_state, container),
        "started": matches!(state, ContainerState::Running(_)) && has_started(pod_state, container),
        "restartCount": last.map_or(0, |last| last.meta.restart_count),
        "state": state.to_json(max_message),
        "lastState": last_state,
    });
    if let Some(mounts) = &container.spec.volume_mounts
        && !mounts.is_empty()
        && !desired.is_task()
    {
        status["volumeMounts"] = mounts.iter().map(mount_status).collect();
    }
    if let Some(last) = last {
        status["containerID"] = json!(container_id(&last.id));
        if let Some(user) = user(desired, last).filter(|_| !desired.is_task()) {
            status["user"] = user;
        }
        // Until a resize is complete, the status keeps the previous resources.
        let resources = match resize::pending(desired, container, last) {
            Some(_) => desired
                .container_statuses()
                .filter(|reported| reported.name == container.name())
                .find_map(|reported| reported.resources.as_ref()),
            None => container.spec.resources.as_ref(),
        };
        if let Some(resources) = resources {
            status["resources"] = json!(resources);
        }
        if let Some(requests) = container
            .spec
            .resources
            .as_ref()
            .and_then(|resources| resources.requests.as_ref())
        {
            status["allocatedResources"] = json!(requests);
        }
    }
    status
}

/// After a restart of the daemon, only the previous status has the user of a container that has exited.
fn user(desired: &DesiredPod, attempt: &Attempt) -> Option<Value> {
    if let Some(ids) = &attempt.user {
        let linux = json!({ "uid": ids.uid, "gid": ids.gid, "supplementalGroups": ids.groups });
        return Some(json!({ "linux": linux }));
    }
    let id = Some(container_id(&attempt.id));
    let mut statuses = desired.container_statuses();
    let reported = statuses.find(|reported| reported.container_id == id)?;
    reported.user.as_ref().map(|user| json!(user))
}

fn mount_status(mount: &VolumeMount) -> Value {
    let mut status = json!({ "name": mount.name, "mountPath": mount.mount_path });
    if mount.read_only == Some(true) {
        status["readOnly"] = true.into();
        status["recursiveReadOnly"] = match mount.recursive_read_only.as_deref() {
            Some("Enabled" | "IfPossible") => "Enabled".into(),
            _ => "Disabled".into(),
        };
    }
    status
}

/// An init container counts as ready once it has succeeded, and an ephemeral container never does.
pub(crate) fn is_ready(pod_state: &PodState, container: &PodContainer) -> bool {
    let Some(last) = pod_state.current_attempt(container.name()) else {
        return false;
    };
    match &last.state {
        AttemptState::Running { .. } if matches!(container.role, Role::Init | Role::Ephemeral) => {
            false
        }
        AttemptState::Running { .. } => {
            let probes = pod_state.transient.probes.get(&last.id);
            matches!(last.health, Health::Passing | Health::Early)
                && !pod_state.is_starting(container)
                && probes.is_some_and(|probes| probes.ready)
        }
        AttemptState::Exited(exit) => container.role == Role::Init && exit.code == 0,
        AttemptState::Created => false,
    }
}

fn has_started(pod_state: &PodState, container: &PodContainer) -> bool {
    let last = pod_state.last_attempt(container.name());
    let probes = last.and_then(|last| pod_state.transient.probes.get(&last.id));
    probes.is_some_and(|probes| probes.started)
}

/// The run before the latest one, for `lastState`.
fn previous_run<'k>(pod_state: &'k PodState, container: &PodContainer) -> Option<&'k Attempt> {
    let attempts = pod_state.attempts_of(container.name());
    let (last, earlier) = attempts.split_last()?;
    if let Some(run) = pod_state.transient.previous_runs.get(&last.id) {
        return Some(run);
    }
    earlier
        .last()
        .copied()
        .filter(|attempt| attempt.exit().is_some())
}

fn container_state<'k>(
    pod_state: &'k PodState,
    desired: &DesiredPod,
    container: &PodContainer,
    now: Time,
) -> ContainerState<'k> {
    let waiting = |backoff: &Backoff| failure_state(desired, container, backoff);
    let failed = [
        OperationKey::Container(container.name().to_owned()),
        OperationKey::Image(container.name().to_owned()),
    ];
    let failed = failed
        .iter()
        .find_map(|key| pod_state.transient.backoffs.get(key));
    let last = pod_state.last_attempt(container.name());
    let is_ending = desired.deletion_grace_period().is_some()
        || outcome::outcome(pod_state, desired, now) != PodOutcome::Active;
    match last.map(|last| (last, &last.state)) {
        Some((last, AttemptState::Exited(_))) if is_ending => ContainerState::Terminated(last),
        Some((_, AttemptState::Running { since })) if !pod_state.is_starting(container) => {
            ContainerState::Running(*since)
        }
        Some((last, AttemptState::Exited(_)))
            if pod_state.transient.discarded.contains(&last.id) =>
        {
            let discarded = || ContainerState::Waiting {
                reason: restart_all::REASON.to_owned(),
                message: DISCARDED_MESSAGE.to_owned(),
            };
            failed.map_or_else(discarded, waiting)
        }
        Some((last, AttemptState::Exited(exit))) => {
            match outcome::restart_decision(pod_state, desired, container) {
                RestartDecision::Start { at, .. } if at > now => {
                    let seconds = at.since(exit.finished_at).as_secs();
                    let backoff = format_duration(Duration::from_secs(seconds));
                    let (name, pod) = (container.name(), &desired.pod);
                    ContainerState::Waiting {
                        reason: "CrashLoopBackOff".to_owned(),
                        message: format!(
                            "back-off {backoff} restarting failed container={name} pod={}_{}({})",
                            pod.name(),
                            pod.namespace(),
                            pod.uid()
                        ),
                    }
                }
                RestartDecision::Start { .. } => {
                    failed.map_or(ContainerState::Terminated(last), waiting)
                }
                RestartDecision::Finished { .. } | RestartDecision::Running => {
                    ContainerState::Terminated(last)
                }
            }
        }
        _ if is_ending
            && !desired.is_task()
            && pod_state.has_stopped()
            && was_due(pod_state, desired, container) =>
        {
            ContainerState::Unknown
        }
        // Images are pulled ahead, but a failure is reported only when the container's turn has come.
        _ => failed
            .filter(|_| desired.is_task() || was_due(pod_state, desired, container))
            .map_or_else(|| initial_state(pod_state, desired, container), waiting),
    }
}

/// The first failed pull is reported as `ErrImagePull`, later ones as `ImagePullBackOff`.
fn failure_state<'k>(
    desired: &DesiredPod,
    container: &PodContainer,
    backoff: &Backoff,
) -> ContainerState<'k> {
    let (mut reason, mut message) = (backoff.reason.clone(), backoff.message.clone());
    if reason == "ErrImagePull" && backoff.failures > 1 {
        message = if desired.is_task() {
            format!("Back-off pulling image: {message}")
        } else {
            let image = container.image();
            format!("Back-off pulling image {image:?}: {reason}: {message}")
        };
        reason = "ImagePullBackOff".to_owned();
    }
    ContainerState::Waiting { reason, message }
}

/// Whether the init containers before this one have let it start.
fn was_due(pod_state: &PodState, desired: &DesiredPod, container: &PodContainer) -> bool {
    let mut earlier = desired
        .init_containers()
        .take_while(|other| other.name() != container.name());
    container.role == Role::Ephemeral
        || earlier.all(|other| {
            is_ready(pod_state, other)
                || other.role == Role::Sidecar && pod_state.last_attempt(other.name()).is_some()
        })
}

/// The waiting state of a container that has not started yet and has no error of its own.
fn initial_state<'k>(
    pod_state: &PodState,
    desired: &DesiredPod,
    container: &PodContainer,
) -> ContainerState<'k> {
    let keys = [OperationKey::Sandbox, OperationKey::Volumes];
    let pod_backoff = keys
        .iter()
        .find_map(|key| pod_state.transient.backoffs.get(key));
    let is_initializing =
        desired.init_containers().next().is_some() && !pod_state.is_starting(container);
    let failed_pull = pod_backoff.filter(|backoff| {
        backoff.reason.starts_with("ErrImage") && was_due(pod_state, desired, container)
    });
    let reason = match failed_pull {
        Some(pull) if pull.reason == "ErrImagePull" && pull.failures > 1 => "ImagePullBackOff",
        Some(pull) => &pull.reason,
        None if pod_backoff.is_some_and(|backoff| backoff.reason == INVALID_CONFIG) => {
            INVALID_CONFIG
        }
        None if is_initializing && container.role != Role::Ephemeral => "PodInitializing",
        None => "ContainerCreating",
    };
    ContainerState::Waiting {
        reason: reason.to_owned(),
        message: pod_backoff.map_or(String::new(), |backoff| backoff.message.clone()),
    }
}

impl ContainerState<'_> {
    fn to_json(&self, max_message: usize) -> Value {
        match self {
            Self::Running(since) => json!({ "running": { "startedAt": format_time(*since) } }),
            Self::Terminated(attempt) => json!({ "terminated": terminated(attempt, max_message) }),
            Self::Unknown => json!({ "terminated": {
                "exitCode": 137,
                "reason": "ContainerStatusUnknown",
                "message": "The container could not be located when the pod was terminated",
            } }),
            Self::Waiting { reason, message } => {
                let mut waiting = json!({ "reason": reason });
                if !message.is_empty() {
                    waiting["message"] = json!(message);
                }
                json!({ "waiting": waiting })
            }
        }
    }
}

fn terminated(attempt: &Attempt, max_message: usize) -> Value {
    let Some(exit) = attempt.exit() else {
        return Value::Null;
    };
    let reason = match &attempt.reported_reason {
        Some(reason) => reason,
        None if exit.oom_killed => "OOMKilled",
        None if exit.started_at.is_none() => "StartError",
        None if exit.code == 0 => "Completed",
        None => "Error",
    };
    let mut terminated = json!({
        "exitCode": exit.code,
        "reason": reason,
        "startedAt": format_time(exit.started_at.unwrap_or(Time::EPOCH)),
        "finishedAt": format_time(exit.finished_at),
        "containerID": container_id(&attempt.id),
    });
    let mut message = match (&exit.error, &attempt.message) {
        // A message that was restored from the status already has the error, or as much of it as fits.
        (Some(error), Some(message))
            if !message.starts_with(error) && !error.starts_with(message) =>
        {
            format!("{error}: {message}")
        }
        (error, message) => message
            .as_ref()
            .or(error.as_ref())
            .cloned()
            .unwrap_or_default(),
    };
    while message.len() > max_message {
        message.pop();
    }
    if !message.is_empty() {
        terminated["message"] = json!(message);
    }
    terminated
}
