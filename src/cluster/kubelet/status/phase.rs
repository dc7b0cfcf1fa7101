//! Assembles a pod's complete status: phase, conditions, container statuses, addresses and start time.

use std::net::IpAddr;

use orc_base::Time;
use orc_kube::format_time;
use orc_kube::json::items;
use orc_kube::resources::{ResourceList, parse_list, pod_total};
use serde_json::{Value, json};

use crate::attempt::{Attempt, AttemptState};
use crate::desired::{DesiredPod, Role};
use crate::lifecycle::outcome::{PodOutcome, outcome};
use crate::lifecycle::resize;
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
    // A pod that is rejected, or may yet be, has no other status. A deleted one still needs a terminal phase.
    if pod_state.needs_admission(desired)
        && (desired.deletion_grace_period().is_none() || desired.phase() == "Failed")
    {
        return json!({ "phase": desired.phase() });
    }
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
        let mut all: Vec<Value> = containers
            .map(|container| containers::status(pod_state, desired, container, now))
            .collect();
        if !roles.contains(&Role::Init) && !desired.is_task() {
            all.sort_by(|a, b| a["name"].as_str().cmp(&b["name"].as_str()));
        }
        if !all.is_empty() {
            status[field] = all.into();
        }
    }
    let mut addresses = addresses(pod_state, desired, node);
    if !desired.is_task() {
        add_resources(pod_state, desired, &mut status);
        if desired.spec().host_network == Some(true) {
            addresses = vec![node.to_string()];
        }
    }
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

/// Sets `allocatedResources` and `resources`, the totals of the pod.
fn add_resources(pod_state: &PodState, desired: &DesiredPod, status: &mut Value) {
    let spec = &desired.object["spec"];
    let to_json = |list: &ResourceList| -> Value {
        let amounts = list.iter();
        amounts
            .map(|(name, amount)| (name.clone(), amount.to_string()))
            .collect()
    };
    let (requests, mut limits) = (pod_total(spec, "requests"), pod_total(spec, "limits"));
    // One container without a limit leaves the pod without it.
    limits.retain(|name, _| {
        let has_limit = |spec: &Value| parse_list(&spec["resources"], "limits").contains_key(name);
        has_limit(spec) || items(spec, "containers").iter().all(has_limit)
    });
    if !requests.is_empty() {
        status["allocatedResources"] = to_json(&requests);
    }
    for (field, list) in [("requests", requests), ("limits", limits)] {
        if !list.is_empty() && !resize::is_in_progress(pod_state, desired) {
            status["resources"][field] = to_json(&list);
        }
    }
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
    let is_initializing = desired
        .with_role(Role::Init)
        .any(|container| pod_state.running_attempt(container).is_some());
    let is_in_first_hook = desired.phase() == "Pending"
        && desired.with_role(Role::Main).any(|container| {
            pod_state.is_starting(container) && pod_state.attempts_of(container.name()).len() == 1
        });
    if (is_initializing || is_in_first_hook) && !desired.is_task() {
        return "Pending";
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
