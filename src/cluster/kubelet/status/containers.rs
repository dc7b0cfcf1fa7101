//! Computes the `ContainerStatus` of one container of a pod.

use orc_base::Time;
use orc_kube::format_time;
use orc_reconcile::object::ResourceExt;
use serde_json::{Value, json};

use crate::attempt::{Attempt, AttemptState, Health};
use crate::desired::{DesiredPod, PodContainer, Role};
use crate::lifecycle::outcome::{self, PodOutcome};
use crate::lifecycle::resize;
use crate::pod_state::{Backoff, InFlight, OperationKey, PodState};
use crate::restart::RestartDecision;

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
    let mut status = json!({
        "name": container.name(),
        "image": container.image(),
        "imageID": last.map_or("", |last| last.image_id.as_str()),
        "ready": is_ready(pod_state, container),
        "started": matches!(state, ContainerState::Running(_)) && has_started(pod_state, container),
        "restartCount": last.map_or(0, |last| last.meta.restart_count),
        "state": state.to_json(),
        "lastState": last_terminated.map_or(json!({}), |last_terminated| json!({ "terminated": terminated(last_terminated) })),
    });
    if let Some(last) = last {
        status["containerID"] = json!(container_id(&last.id));
        // Until a resize is complete, the status keeps the previous resources.
        let reported = desired
            .pod
            .status
            .iter()
            .flat_map(|pod| {
                pod.container_statuses
                    .iter()
                    .chain(&pod.init_container_statuses)
            })
            .flatten();
        let resources = match resize::pending(desired, container, last) {
            Some(_) => reported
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

/// A container ID as it appears in the pod status.
pub(crate) fn container_id(id: &str) -> String {
    format!("orc://{id}")
}

/// An init container counts as ready once it has succeeded.
pub(crate) fn is_ready(pod_state: &PodState, container: &PodContainer) -> bool {
    let Some(last) = pod_state.last_attempt(container.name()) else {
        return false;
    };
    match &last.state {
        AttemptState::Running { .. } => {
            let probes = pod_state.transient.probes.get(&last.id);
            last.health == Health::Passing
                && !is_starting(pod_state, container)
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

/// Whether the start operation, including its hooks, is still in progress.
fn is_starting(pod_state: &PodState, container: &PodContainer) -> bool {
    let key = OperationKey::Container(container.name().to_owned());
    pod_state.transient.in_flight.get(&key) == Some(&InFlight::Active)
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
    let waiting = |backoff: &Backoff| ContainerState::Waiting {
        reason: backoff.reason.clone(),
        message: backoff.message.clone(),
    };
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
        Some((_, AttemptState::Running { since })) if !is_starting(pod_state, container) => {
            ContainerState::Running(*since)
        }
        Some((last, AttemptState::Exited(exit))) => {
            match outcome::restart_decision(pod_state, desired, container) {
                RestartDecision::Start { at, .. } if at > now => {
                    let backoff = at.since(exit.finished_at).as_secs();
                    let (name, pod) = (container.name(), &desired.pod);
                    ContainerState::Waiting {
                        reason: "CrashLoopBackOff".to_owned(),
                        message: format!(
                            "back-off {backoff}s restarting failed container={name} pod={}_{}({})",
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
        _ => failed.map_or_else(|| initial_state(pod_state, desired, container), waiting),
    }
}

/// Whether the init containers before this one have let it start.
fn was_due(pod_state: &PodState, desired: &DesiredPod, container: &PodContainer) -> bool {
    let mut earlier = desired
        .init_containers()
        .take_while(|other| other.name() != container.name());
    earlier.all(|other| {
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
        desired.init_containers().next().is_some() && !is_starting(pod_state, container);
    let reason = match is_initializing && container.role != Role::Ephemeral {
        true => "PodInitializing",
        false => "ContainerCreating",
    };
    ContainerState::Waiting {
        reason: reason.to_owned(),
        message: pod_backoff.map_or(String::new(), |backoff| backoff.message.clone()),
    }
}

impl ContainerState<'_> {
    fn to_json(&self) -> Value {
        match self {
            Self::Running(since) => json!({ "running": { "startedAt": format_time(*since) } }),
            Self::Terminated(attempt) => json!({ "terminated": terminated(attempt) }),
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

fn terminated(attempt: &Attempt) -> Value {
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
    let message = attempt.message.as_ref().or(exit.error.as_ref());
    if let Some(message) = message.filter(|message| !message.is_empty()) {
        terminated["message"] = json!(message);
    }
    terminated
}
