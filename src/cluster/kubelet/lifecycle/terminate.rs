//! Pod termination: stops the main containers, then the sidecars, and then cleans up.

use std::time::Duration;

use orc_base::Time;

use crate::attempt::Attempt;
use crate::desired::{DesiredPod, Role};
use crate::lifecycle::operation::{Decision, Operation};
use crate::lifecycle::sync;
use crate::pod_state::{InFlight, OperationKey, PodState};
use crate::probe::schedule::ProbeKind;

/// The grace period for a pod that is gone from the API, as after a forced deletion.
const FORCED_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// Stops the sidecars of a pod that has succeeded or failed. The containers are kept for inspection.
pub(crate) fn sync_completed_pod(
    state: &PodState,
    desired: &DesiredPod,
    now: Time,
    decision: &mut Decision,
) {
    let all_stopped = stop_all(
        state,
        Some(desired),
        now.plus(desired.grace_period()),
        now,
        decision,
    );
    if !all_stopped || state.sandbox.is_none() && !state.has_csi_volumes || is_busy(state) {
        return;
    }
    // Removing the sandbox frees the pod's IP address, host ports and CSI volumes.
    match state.backoff_until(&OperationKey::Sandbox, now) {
        Some(until) => decision.requeue(until),
        None => decision.push(Operation::RemoveSandbox, "all containers have exited"),
    }
}

/// Terminates a pod that has a deletion timestamp.
pub(crate) fn sync_deleted_pod(
    state: &PodState,
    desired: &DesiredPod,
    now: Time,
    decision: &mut Decision,
) {
    let until = state.transient.termination.map_or(now, |(_, until)| until);
    if !stop_all(state, Some(desired), until, now, decision) {
        // Readiness decides whether a terminating endpoint is still serving.
        for container in &desired.containers {
            sync::run_probes(state, container, &[ProbeKind::Readiness], now, decision);
        }
        return;
    }
    if desired.needs_final_status() && !state.transient.is_status_final {
        return;
    }
    if !clean_up(state, now, decision)
        || state.transient.deleted
        || state.is_in_flight(&OperationKey::Object)
    {
        return;
    }
    match state.backoff_until(&OperationKey::Object, now) {
        Some(until) => decision.requeue(until),
        None => decision.push(Operation::Delete, "the pod's resources are cleaned up"),
    }
}

/// Terminates a pod that is gone from the API.
pub(crate) fn sync_orphaned_pod(state: &PodState, since: Time, now: Time, decision: &mut Decision) {
    if stop_all(state, None, since.plus(FORCED_GRACE_PERIOD), now, decision) {
        decision.is_finished = clean_up(state, now, decision);
    }
}

/// Stops all running containers by the deadline `until`. Returns true once none is running.
fn stop_all(
    state: &PodState,
    desired: Option<&DesiredPod>,
    until: Time,
    now: Time,
    decision: &mut Decision,
) -> bool {
    let running: Vec<&Attempt> = state
        .attempts
        .values()
        .filter(|attempt| attempt.is_running())
        .collect();
    let sidecar_index = |attempt: &Attempt| {
        let mut sidecars = desired
            .into_iter()
            .flat_map(|desired| desired.with_role(Role::Sidecar));
        sidecars.position(|container| container.name() == attempt.meta.container)
    };
    // Sidecars stop after all other containers, in reverse start order.
    let next_index = match running
        .iter()
        .any(|attempt| sidecar_index(attempt).is_none())
    {
        true => None,
        false => running
            .iter()
            .filter_map(|attempt| sidecar_index(attempt))
            .max(),
    };
    for attempt in running
        .iter()
        .filter(|attempt| sidecar_index(attempt) == next_index)
    {
        stop_container(state, attempt, until, now, decision);
    }
    let is_container_key =
        |key: &OperationKey| matches!(key, OperationKey::Container(_) | OperationKey::Attempt(_));
    running.is_empty() && !state.transient.in_flight.keys().any(is_container_key)
}

fn stop_container(
    state: &PodState,
    attempt: &Attempt,
    until: Time,
    now: Time,
    decision: &mut Decision,
) {
    let (container, id) = (attempt.meta.container.clone(), attempt.id.clone());
    let key = OperationKey::Container(container.clone());
    let Some(in_flight) = state.transient.in_flight.get(&key) else {
        return match state.backoff_until(&key, now) {
            Some(retry_at) => decision.requeue(retry_at),
            None => {
                let stop = Operation::Stop {
                    container,
                    id,
                    until,
                    restart: false,
                };
                decision.push(stop, "the pod is terminating");
            }
        };
    };
    // A graceful stop or a `postStart` hook is still in progress.
    let needs_kill = match in_flight {
        InFlight::Stopping(kill_at) => until < *kill_at,
        InFlight::Active => true,
    };
    let kill = Operation::Kill { container, id };
    if needs_kill && until > now {
        decision.requeue(until);
    } else if needs_kill && !state.is_in_flight(&kill.key()) {
        decision.push(kill, "grace period expired");
    }
}

/// A CSI volume that was published after the cleanup would stay attached.
fn is_busy(state: &PodState) -> bool {
    state.is_in_flight(&OperationKey::Sandbox)
        || state.has_csi_volumes && state.is_in_flight(&OperationKey::Volumes)
}

/// Removes the pod's resources from the engine. Returns true once nothing is left.
fn clean_up(state: &PodState, now: Time, decision: &mut Decision) -> bool {
    if is_busy(state) {
        return false;
    }
    if state.is_cleaned_up() {
        return true;
    }
    match state.backoff_until(&OperationKey::Sandbox, now) {
        Some(until) => decision.requeue(until),
        None => decision.push(Operation::CleanUp, "all containers have exited"),
    }
    false
}
