//! Decides the operations for a pod that should be running: sandbox, volumes, images, containers in start
//! order, and probes.

use std::time::Duration;

use orc_base::Time;
use orc_host::container::sandbox::Sandbox;

use crate::attempt::{Attempt, Health};
use crate::desired::{DesiredPod, PodContainer, RestartPolicy, Role, duration_from_secs};
use crate::lifecycle::operation::{Decision, Operation, StopKind};
use crate::lifecycle::outcome::{self, deadline};
use crate::lifecycle::resize;
use crate::pod_state::{InFlight, OperationKey, PodState};
use crate::probe::schedule::ProbeKind;
use crate::restart::{self, RestartDecision};
use crate::translate::volumes;

/// Attempts kept per container: the latest, and the previous one for its logs.
const MAX_KEPT_ATTEMPTS: usize = 2;

/// Adds the operations that the pod needs next.
pub(crate) fn sync_pod(state: &PodState, desired: &DesiredPod, now: Time, decision: &mut Decision) {
    if state.needs_admission(desired) {
        return ensure(state, Operation::Admit, "the pod is new", now, decision);
    }
    if let Some(deadline_at) = deadline(desired) {
        decision.requeue(deadline_at);
    }
    for container in &desired.containers {
        ensure_image(state, desired, container, now, decision);
    }
    let volumes_ready = ensure_volumes(state, desired, now, decision);
    let Some(sandbox) = &state.sandbox else {
        let create = Operation::CreateSandbox;
        return ensure(state, create, "the pod has no sandbox", now, decision);
    };
    if let Some(resize) = resize::pending_for_sandbox(state, desired)
        && (resize.is_growing || !resize::is_any_container_pending(state, desired))
    {
        let operation = Operation::ResizeSandbox {
            id: sandbox.id.clone(),
            resources: resize.resources,
        };
        // The containers wait for the first try only, because another limit may have to fall first.
        let is_first_try = !state.transient.backoffs.contains_key(&operation.key());
        ensure(state, operation, "resources changed", now, decision);
        if is_first_try {
            return;
        }
    }
    for container in &desired.containers {
        if let Some(attempt) = state.running_attempt(container) {
            supervise(state, desired, container, attempt, now, decision);
        }
        remove_old_attempts(state, container, decision);
    }
    if !volumes_ready || state.transient.awaits_dependencies {
        return;
    }
    if run_init_containers(state, desired, sandbox, now, decision) {
        let due = desired
            .with_role(Role::Main)
            .filter(|container| are_dependencies_met(state, desired, container));
        for container in due {
            if !ensure_started(state, desired, container, now, decision) {
                break;
            }
        }
    }
    for container in desired.with_role(Role::Ephemeral) {
        ensure_started(state, desired, container, now, decision);
    }
}

/// Starts an operation, unless it is in progress or has just failed.
fn ensure(state: &PodState, operation: Operation, cause: &str, now: Time, decision: &mut Decision) {
    let key = operation.key();
    match state.backoff_until(&key, now) {
        _ if state.is_in_flight(&key) => {}
        Some(until) => decision.requeue(until),
        None => decision.push(operation, cause),
    }
}

pub(crate) fn are_volumes_set_up(state: &PodState, desired: &DesiredPod) -> bool {
    let projected = state.transient.projected.as_deref();
    volumes::mounted_volumes(desired)
        .all(|volume| projected.is_some_and(|projected| projected.volumes.contains(&volume.name)))
}

/// Sets up the volumes and refreshes them periodically. Returns whether all are set up.
fn ensure_volumes(
    state: &PodState,
    desired: &DesiredPod,
    now: Time,
    decision: &mut Decision,
) -> bool {
    let projected = state.transient.projected.as_deref();
    let is_complete = are_volumes_set_up(state, desired);
    let next = projected.and_then(|projected| projected.next_refresh);
    let (due, cause) = match (is_complete, next) {
        (false, _) => (now, "volumes are not set up"),
        (true, Some(next)) => (next, "volume contents may have changed"),
        (true, None) => return true,
    };
    if state.is_in_flight(&OperationKey::Volumes) {
        return is_complete;
    }
    match state
        .backoff_until(&OperationKey::Volumes, now)
        .or((due > now).then_some(due))
    {
        Some(retry_at) => decision.requeue(retry_at),
        None => decision.push(Operation::SyncVolumes, cause),
    }
    is_complete
}

/// The restart decision for a container. Init containers run again in a new sandbox.
fn restart_decision(
    state: &PodState,
    desired: &DesiredPod,
    container: &PodContainer,
) -> RestartDecision {
    let next = outcome::restart_decision(state, desired, container);
    let sandbox_id = state.sandbox.as_ref().map(|sandbox| sandbox.id.as_str());
    match state.last_attempt(container.name()) {
        Some(last)
            if container.role == Role::Init
                && next == RestartDecision::Finished { succeeded: true }
                && sandbox_id.is_some_and(|sandbox_id| sandbox_id != last.sandbox)
                && !has_main_started(state, desired) =>
        {
            RestartDecision::Start {
                at: Time::EPOCH,
                restart_count: last.meta.restart_count + 1,
                backoff: Duration::ZERO,
            }
        }
        _ => next,
    }
}

/// Whether a main container was started in the current sandbox, which means that initialization is complete.
fn has_main_started(state: &PodState, desired: &DesiredPod) -> bool {
    let sandbox_id = state.sandbox.as_ref().map(|sandbox| sandbox.id.as_str());
    let mut attempts = desired
        .with_role(Role::Main)
        .filter_map(|container| state.current_attempt(container.name()));
    attempts.any(|last| Some(last.sandbox.as_str()) == sandbox_id)
}

/// Pulls the image of a container that is due to start.
fn ensure_image(
    state: &PodState,
    desired: &DesiredPod,
    container: &PodContainer,
    now: Time,
    decision: &mut Decision,
) {
    let RestartDecision::Start { at, .. } = restart_decision(state, desired, container) else {
        return;
    };
    let key = OperationKey::Image(container.name().to_owned());
    if at > now || state.transient.images.contains_key(container.name()) || state.is_in_flight(&key)
    {
        return;
    }
    match state.backoff_until(&key, now) {
        Some(until) => decision.requeue(until),
        None => {
            let container = container.name().to_owned();
            decision.push(
                Operation::PullImage { container },
                "needed to start the container",
            );
        }
    }
}

/// Starts the init containers and sidecars in order. Returns whether the main containers may start.
fn run_init_containers(
    state: &PodState,
    desired: &DesiredPod,
    sandbox: &Sandbox,
    now: Time,
    decision: &mut Decision,
) -> bool {
    if has_main_started(state, desired) {
        for container in desired.with_role(Role::Sidecar) {
            ensure_started(state, desired, container, now, decision);
        }
        return true;
    }
    for container in desired.init_containers() {
        ensure_started(state, desired, container, now, decision);
        let last = state.current_attempt(container.name());
        let last = last.filter(|last| last.sandbox == sandbox.id);
        let is_done = last.is_some_and(|last| match container.role {
            Role::Sidecar => has_started(state, container, last),
            _ => last.exit().is_some_and(|exit| exit.code == 0),
        });
        if !is_done {
            return false;
        }
    }
    true
}

/// Whether the containers that this one depends on have started, or are healthy if that is required.
fn are_dependencies_met(state: &PodState, desired: &DesiredPod, container: &PodContainer) -> bool {
    container.depends_on.iter().all(|(name, healthy)| {
        let mut others = desired.with_role(Role::Main);
        let other = others.find(|other| other.name() == name);
        let last = other.and_then(|other| Some((other, state.last_attempt(name)?)));
        last.is_some_and(|(other, last)| !healthy || has_started(state, other, last))
    })
}

/// Whether a container has started: its `postStart` hooks are done and its startup probe has succeeded.
pub(crate) fn has_started(state: &PodState, container: &PodContainer, attempt: &Attempt) -> bool {
    let key = OperationKey::Container(container.name().to_owned());
    let probes = state.transient.probes.get(&attempt.id);
    attempt.is_running()
        && attempt.health == Health::Passing
        && !state.is_in_flight(&key)
        && probes.is_some_and(|probes| probes.started)
}

/// Starts a container if it is due. Returns whether the following containers may start.
fn ensure_started(
    state: &PodState,
    desired: &DesiredPod,
    container: &PodContainer,
    now: Time,
    decision: &mut Decision,
) -> bool {
    let name = container.name().to_owned();
    let key = OperationKey::Container(name.clone());
    if let Some(in_flight) = state.transient.in_flight.get(&key) {
        return *in_flight != InFlight::Active;
    }
    let RestartDecision::Start {
        at,
        restart_count,
        backoff,
    } = restart_decision(state, desired, container)
    else {
        return true;
    };
    let start_at = (at > now).then_some(at);
    if let Some(until) = start_at.or_else(|| state.backoff_until(&key, now)) {
        decision.requeue(until);
        return true;
    }
    if !state.transient.images.contains_key(&name) {
        // A failing image pull does not block the following containers.
        return state
            .backoff_until(&OperationKey::Image(name), now)
            .is_some();
    }
    let cause = match state.last_attempt(&name).and_then(Attempt::exit) {
        Some(exit) => format!("exited with code {}", exit.code),
        None => "next in start order".to_owned(),
    };
    let container = name;
    decision.push(
        Operation::Start {
            container,
            restart_count,
            backoff,
        },
        cause,
    );
    false
}

/// Probes and resizes a running container, and stops it if it must be restarted.
fn supervise(
    state: &PodState,
    desired: &DesiredPod,
    container: &PodContainer,
    attempt: &Attempt,
    now: Time,
    decision: &mut Decision,
) {
    let key = OperationKey::Container(container.name().to_owned());
    match state.transient.in_flight.get(&key) {
        Some(InFlight::Active) => return,
        Some(InFlight::Stopping(_)) => {
            return run_probes(state, container, &[ProbeKind::Readiness], now, decision);
        }
        None => {}
    }
    if let Some(until) = state.backoff_until(&key, now) {
        return decision.requeue(until);
    }
    let probes = state.transient.probes.get(&attempt.id);
    let failed = probes.and_then(|probes| probes.failed);
    let resize = resize::pending(desired, container, attempt);
    let needs_restart = resize.as_ref().is_some_and(|resize| resize.needs_restart);
    if let Some((kind, cause)) = reason_to_stop(desired, container, attempt, failed, needs_restart)
    {
        let probe = failed.and_then(|kind| kind.probe(&container.spec));
        let probe_grace = probe.and_then(|probe| probe.termination_grace_period_seconds);
        let grace = probe_grace.map_or(desired.grace_period(), duration_from_secs);
        let stop = Operation::Stop {
            container: container.name().to_owned(),
            id: attempt.id.clone(),
            until: now.plus(grace),
            after: Vec::new(),
            kind,
        };
        return decision.push(stop, cause);
    }
    if let Some(resize) = resize {
        let resize = Operation::Resize {
            container: container.name().to_owned(),
            id: attempt.id.clone(),
            resources: resize.resources.into(),
        };
        ensure(state, resize, "resources changed", now, decision);
    }
    run_probes(state, container, &ProbeKind::ALL, now, decision);
}

/// How a running container must be stopped, if at all, with the message for the `Killing` Event.
fn reason_to_stop(
    desired: &DesiredPod,
    container: &PodContainer,
    attempt: &Attempt,
    failed_probe: Option<ProbeKind>,
    is_resized: bool,
) -> Option<(StopKind, String)> {
    let name = container.name();
    let if_unhealthy = match restart::policy(container, desired.restart_policy()) {
        RestartPolicy::Never => StopKind::ByPolicy,
        RestartPolicy::Always | RestartPolicy::OnFailure => StopKind::Restart,
    };
    // Swarm replaces an unhealthy task, and Compose leaves it.
    let is_unhealthy = matches!(attempt.health, Health::Failing { should_restart, .. } if should_restart || !container.is_compose);
    let is_long_running = matches!(container.role, Role::Main | Role::Sidecar);
    let (kind, what) = if is_long_running && attempt.meta.image != container.image() {
        (StopKind::Restart, "definition changed".to_owned())
    } else if let Some(probe) = failed_probe {
        let probe = probe.name().to_lowercase();
        (if_unhealthy, format!("failed {probe} probe"))
    } else if is_unhealthy {
        (if_unhealthy, "failed its health check".to_owned())
    } else {
        let message = format!("Container {name} resize requires restart");
        return is_resized.then_some((StopKind::Restart, message));
    };
    let message = match (container.role, kind) {
        (Role::Sidecar, _) => format!("Init container {name} {what}"),
        (_, StopKind::Restart) => format!("Container {name} {what}, will be restarted"),
        _ => format!("Container {name} {what}"),
    };
    Some((kind, message))
}

/// Starts those of a running container's probes that are due.
pub(super) fn run_probes(
    state: &PodState,
    container: &PodContainer,
    kinds: &[ProbeKind],
    now: Time,
    decision: &mut Decision,
) {
    let Some(attempt) = state.running_attempt(container) else {
        return;
    };
    let Some(probes) = state.transient.probes.get(&attempt.id) else {
        return;
    };
    for &kind in kinds {
        let Some(at) = probes.next(kind, &container.spec) else {
            continue;
        };
        let probe = Operation::Probe {
            container: container.name().to_owned(),
            id: attempt.id.clone(),
            kind,
        };
        match (at <= now, state.is_in_flight(&probe.key())) {
            (true, false) => decision.push(probe, "probe is due"),
            (true, true) => {}
            (false, _) => decision.requeue(at),
        }
    }
}

/// Removes a container's old attempts.
fn remove_old_attempts(state: &PodState, container: &PodContainer, decision: &mut Decision) {
    let attempts = state.attempts_of(container.name());
    let excess = attempts.len().saturating_sub(MAX_KEPT_ATTEMPTS);
    for attempt in &attempts[..excess] {
        let remove = Operation::Remove {
            container: container.name().to_owned(),
            restart_count: attempt.meta.restart_count,
            id: attempt.id.clone(),
        };
        if !state.is_in_flight(&remove.key()) {
            decision.push(remove, "superseded by newer containers");
        }
    }
}
