//! Pod termination: stops the containers, and then cleans up.
//!
//! All `preStop` hooks start at once. A sidecar gets its signal after the main containers and the later sidecars
//! have exited.

use std::time::Duration;

use orc_base::Time;
use orc_reconcile::pods::is_evicted;

use crate::attempt::Attempt;
use crate::desired::{DesiredPod, Role};
use crate::lifecycle::operation::{Decision, Operation, StopKind};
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
    // The node is short of what an evicted pod uses.
    let until = if is_evicted(&desired.pod) && !desired.is_task() {
        now
    } else {
        now.plus(desired.grace_period())
    };
    let all_stopped = stop_all(state, Some(desired), until, now, decision);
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

/// Stops the containers that a `RestartAllContainers` rule has discarded, without hooks or a grace period.
pub(crate) fn sync_restarting_pod(state: &PodState, now: Time, decision: &mut Decision) {
    for attempt in state.attempts.values() {
        if attempt.is_running() && state.transient.discarded.contains(&attempt.id) {
            stop_container(state, attempt, now, Vec::new(), now, decision);
        }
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
    for attempt in &running {
        let after = desired.map(|desired| stopped_earlier(state, desired, attempt));
        stop_container(
            state,
            attempt,
            until,
            after.unwrap_or_default(),
            now,
            decision,
        );
    }
    let is_container_key = |key: &OperationKey| {
        matches!(
            key,
            OperationKey::Container(_) | OperationKey::Termination(_) | OperationKey::Attempt(_)
        )
    };
    running.is_empty() && !state.transient.in_flight.keys().any(is_container_key)
}

/// For a sidecar, the IDs of the running main containers and later sidecars.
fn stopped_earlier(state: &PodState, desired: &DesiredPod, attempt: &Attempt) -> Vec<String> {
    let sidecars = desired.with_role(Role::Sidecar);
    let mut later = sidecars.skip_while(|sidecar| sidecar.name() != attempt.meta.container);
    if later.next().is_none() {
        return Vec::new();
    }
    later
        .chain(desired.with_role(Role::Main))
        .filter_map(|container| Some(state.running_attempt(container)?.id.clone()))
        .collect()
}

fn stop_container(
    state: &PodState,
    attempt: &Attempt,
    until: Time,
    after: Vec<String>,
    now: Time,
    decision: &mut Decision,
) {
    let (container, id) = (attempt.meta.container.clone(), attempt.id.clone());
    let key = OperationKey::Termination(id.clone());
    let stopping_until = [&key, &OperationKey::Container(container.clone())]
        .into_iter()
        .find_map(|key| match state.transient.in_flight.get(key)? {
            InFlight::Stopping(kill_at) => Some(*kill_at),
            InFlight::Active => None,
        });
    let Some(kill_at) = stopping_until else {
        return match state.backoff_until(&key, now) {
            Some(retry_at) => decision.requeue(retry_at),
            None => {
                let cause = format!("Stopping container {container}");
                let stop = Operation::Stop {
                    container,
                    id,
                    until,
                    after,
                    kind: StopKind::Terminate,
                };
                decision.push(stop, cause);
            }
        };
    };
    // The grace period may have been shortened since the stop began.
    let kill = Operation::Kill { container, id };
    if until < kill_at && until > now {
        decision.requeue(until);
    } else if until < kill_at && !state.is_in_flight(&kill.key()) {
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
