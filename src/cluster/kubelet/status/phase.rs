//! Assembles a pod's complete status: phase, conditions, container statuses, addresses and start time.

use std::net::IpAddr;

use orc_base::Time;
use orc_kube::format_time;
use serde_json::{Value, json};

use crate::attempt::{Attempt, AttemptState};
use crate::desired::{DesiredPod, Role};
use crate::lifecycle::outcome::{PodOutcome, outcome};
use crate::pod_state::PodState;
use crate::status::{conditions, containers};

/// `node` is the node's address, and `since` is when the agent first saw the pod.
pub(crate) fn status(
    pod_state: &PodState,
    desired: &DesiredPod,
    node: IpAddr,
    since: Time,
    now: Time,
) -> Value {
    let phase = phase(pod_state, desired, now);
    let started = desired.start_time().unwrap_or(since);
    let mut status = json!({
        "phase": phase,
        "conditions": conditions::conditions(pod_state, desired, phase, now),
        "hostIP": node.to_string(),
        "hostIPs": [{ "ip": node.to_string() }],
        "startTime": format_time(started),
    });
    if let Some(generation) = desired.pod.metadata.generation {
        status["observedGeneration"] = generation.into();
    }
    for (field, roles) in [
        ("initContainerStatuses", &[Role::Init, Role::Sidecar][..]),
        ("containerStatuses", &[Role::Main]),
        ("ephemeralContainerStatuses", &[Role::Ephemeral]),
    ] {
        let containers = desired
            .containers
            .iter()
            .filter(|container| roles.contains(&container.role));
        let all: Vec<Value> = containers
            .map(|container| containers::status(pod_state, desired, container, now))
            .collect();
        if !all.is_empty() {
            status[field] = all.into();
        }
    }
    let addresses = addresses(pod_state, desired, node);
    if let Some(first) = addresses.first() {
        status["podIP"] = json!(first);
        let all = addresses.iter().map(|ip| json!({ "ip": ip }));
        status["podIPs"] = all.collect();
    }
    if phase == "Failed" && outcome(pod_state, desired, now) == PodOutcome::DeadlineExceeded {
        status["reason"] = json!("DeadlineExceeded");
        status["message"] = json!("Pod was active on the node longer than the specified deadline");
    }
    status
}

/// The pod's IP addresses, primary first. Empty without a sandbox.
pub(crate) fn addresses(pod_state: &PodState, desired: &DesiredPod, node: IpAddr) -> Vec<String> {
    let Some(sandbox) = &pod_state.sandbox else {
        return Vec::new();
    };
    if desired.spec().host_network == Some(true) {
        return vec![node.to_string()];
    }
    let endpoints = sandbox.endpoints.iter();
    let all = endpoints.flat_map(|endpoint| {
        let ipv4 = endpoint.address.map(|address| address.to_string());
        let ipv6 = endpoint.ipv6.map(|assigned| assigned.address.to_string());
        ipv4.into_iter().chain(ipv6)
    });
    all.collect()
}

/// `status.phase`, as the kubelet computes it. A pod becomes terminal only once none of its containers is
/// running.
fn phase(pod_state: &PodState, desired: &DesiredPod, now: Time) -> &'static str {
    let any_running = pod_state.attempts.values().any(Attempt::is_running);
    match outcome(pod_state, desired, now) {
        PodOutcome::AlreadyTerminal if desired.phase() == "Succeeded" => return "Succeeded",
        PodOutcome::AlreadyTerminal => return "Failed",
        PodOutcome::Succeeded if !any_running => return "Succeeded",
        PodOutcome::Failed | PodOutcome::DeadlineExceeded if !any_running => return "Failed",
        _ => {}
    }
    let mains = desired.with_role(Role::Main);
    let states = mains.map(|container| {
        pod_state
            .last_attempt(container.name())
            .map(|last| &last.state)
    });
    let states: Vec<Option<&AttemptState>> = states.collect();
    if states
        .iter()
        .any(|state| matches!(state, None | Some(AttemptState::Created)))
    {
        let is_deleted = desired.deletion_grace_period().is_some() && desired.needs_final_status();
        return if is_deleted && pod_state.has_stopped() {
            "Failed"
        } else {
            "Pending"
        };
    }
    let exit_codes = || {
        states.iter().flatten().filter_map(|state| match state {
            AttemptState::Exited(exit) => Some(exit.code),
            AttemptState::Created | AttemptState::Running { .. } => None,
        })
    };
    // The containers of a deleted pod do not restart, regardless of the restart policy.
    match desired.deletion_grace_period().is_some() && pod_state.has_stopped() {
        true if exit_codes().all(|code| code == 0) => "Succeeded",
        true => "Failed",
        false => "Running",
    }
}
