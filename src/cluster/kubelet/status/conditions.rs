//! The pod conditions that the node owns.
//!
//! Conditions of other writers (`DisruptionTarget`, readiness gates) are left alone. `lastTransitionTime` changes
//! only when the status does.

use orc_base::Time;
use orc_kube::format_time;
use orc_swarm::keys::{EARLY_PROBE, UNHEALTHY};
use serde_json::{Value, json};

use crate::allocations::RESIZE_PENDING;
use crate::attempt::{Attempt, Health};
use crate::desired::{DesiredPod, PodContainer, Role};
use crate::lifecycle::sync::{are_volumes_set_up, has_started};
use crate::lifecycle::{resize, restart_all};
use crate::pod_state::{OperationKey, PodState};
use crate::status::containers::is_ready;

/// This condition is present only while it is true.
pub(super) const RESIZING: &str = "PodResizeInProgress";

/// A pod condition without its timestamp.
struct Condition {
    kind: &'static str,
    is_true: bool,
    /// Why the condition is false, or `PodCompleted` if it no longer matters.
    reason: &'static str,
    message: String,
}

pub(crate) fn conditions(
    state: &PodState,
    desired: &DesiredPod,
    phase: &str,
    now: Time,
) -> Vec<Value> {
    let is_terminal = matches!(phase, "Succeeded" | "Failed");
    let ready = containers_ready(state, desired, is_terminal, phase);
    let can_start = state.sandbox.is_some()
        && !is_terminal
        && (!state.attempts.is_empty() || are_volumes_set_up(state, desired));
    let mut all = vec![
        Condition::new("PodReadyToStartContainers", can_start, "", ""),
        initialized(state, desired, phase),
        pod_ready(&ready, desired),
        ready,
        Condition::new("PodScheduled", true, "", ""),
    ];
    if restart_all::is_possible(desired) {
        let is_true = state.transient.is_restarting_all;
        let (reason, message) = match phase {
            "Succeeded" => ("PodCompleted", ""),
            "Failed" => ("PodFailed", ""),
            _ if is_true => (
                "RestartAllContainersStarted",
                "container exited with restart policy rule",
            ),
            _ => ("", ""),
        };
        all.push(Condition::new(
            restart_all::CONDITION,
            is_true,
            reason,
            message,
        ));
    }
    if let Some(message) = state
        .transient
        .deferred_resize
        .as_ref()
        .filter(|_| !is_terminal)
    {
        all.push(Condition::new(RESIZE_PENDING, true, "Deferred", message));
    }
    if !is_terminal && resize::is_in_progress(state, desired) {
        let is_live = |id: &String| {
            state.attempts.get(id).is_some_and(Attempt::is_running)
                || state.sandbox.iter().any(|sandbox| sandbox.id == *id)
        };
        let mut backoffs = state.transient.backoffs.iter();
        let failure =
            backoffs.find(|(key, _)| matches!(key, OperationKey::Attempt(id) if is_live(id)));
        let (reason, message) =
            failure.map_or(("", ""), |(_, failure)| ("Error", &failure.message));
        all.push(Condition::new(RESIZING, true, reason, message));
    }
    all.iter()
        .map(|condition| condition.to_json(desired, now))
        .collect()
}

impl Condition {
    fn new(kind: &'static str, is_true: bool, reason: &'static str, message: &str) -> Self {
        Self {
            kind,
            is_true,
            reason,
            message: message.to_owned(),
        }
    }

    fn to_json(&self, desired: &DesiredPod, now: Time) -> Value {
        let status = if self.is_true { "True" } else { "False" };
        let before = desired.condition(self.kind);
        let holds =
            |status: &str, reason: Option<&str>| status == "True" && reason != Some(EARLY_PROBE);
        let since = before.filter(|before| {
            before.status != "Unknown"
                && holds(&before.status, before.reason.as_deref())
                    == holds(status, Some(self.reason))
        });
        let since = since.and_then(|before| before.last_transition_time.as_ref());
        let mut condition = json!({
            "type": self.kind,
            "status": status,
            "lastTransitionTime": since.map_or_else(|| json!(format_time(now)), |time| json!(time)),
        });
        if let Some(generation) = desired.pod.metadata.generation {
            condition["observedGeneration"] = generation.into();
        }
        for (field, text) in [("reason", self.reason), ("message", self.message.as_str())] {
            if !text.is_empty() {
                condition[field] = json!(text);
            }
        }
        condition
    }
}

fn initialized(state: &PodState, desired: &DesiredPod, phase: &str) -> Condition {
    let condition = |is_true, reason, message| Condition {
        kind: "Initialized",
        is_true,
        reason,
        message,
    };
    let has_main_started = desired
        .with_role(Role::Main)
        .any(|container| state.last_attempt(container.name()).is_some());
    if phase == "Succeeded" {
        return condition(true, "PodCompleted", String::new());
    }
    let is_incomplete =
        |container: &&PodContainer| match (container.role, state.last_attempt(container.name())) {
            (Role::Sidecar, Some(last)) => !has_started(state, container, last),
            (_, last) => !last.is_some_and(has_succeeded),
        };
    let incomplete: Vec<&str> = match has_main_started || desired.is_condition_true("Initialized") {
        true => Vec::new(),
        false => desired
            .init_containers()
            .filter(is_incomplete)
            .map(PodContainer::name)
            .collect(),
    };
    match incomplete.is_empty() {
        true => condition(true, "", String::new()),
        false => condition(
            false,
            "ContainersNotInitialized",
            format!(
                "containers with incomplete status: [{}]",
                incomplete.join(" ")
            ),
        ),
    }
}

fn has_succeeded(attempt: &Attempt) -> bool {
    attempt.exit().is_some_and(|exit| exit.code == 0)
}

fn containers_ready(
    state: &PodState,
    desired: &DesiredPod,
    is_terminal: bool,
    phase: &str,
) -> Condition {
    let condition = |is_true, reason, message| Condition {
        kind: "ContainersReady",
        is_true,
        reason,
        message,
    };
    if is_terminal {
        let reason = match phase {
            "Succeeded" => "PodCompleted",
            _ => "PodFailed",
        };
        return condition(false, reason, String::new());
    }
    let mut reason = "";
    for attempt in desired
        .containers
        .iter()
        .filter_map(|container| state.running_attempt(container))
    {
        if let Health::Failing { output, .. } = &attempt.health {
            return condition(false, UNHEALTHY, format!("unhealthy: {output}"));
        } else if attempt.health == Health::Early {
            reason = EARLY_PROBE;
        }
    }
    let counts_for_readiness =
        |container: &&PodContainer| matches!(container.role, Role::Main | Role::Sidecar);
    let unready = desired.containers.iter().filter(counts_for_readiness);
    let unready = unready.filter(|container| !is_ready(state, container));
    let names: Vec<&str> = unready.map(PodContainer::name).collect();
    match names.is_empty() {
        true => condition(true, reason, String::new()),
        false => condition(
            false,
            "ContainersNotReady",
            format!("containers with unready status: [{}]", names.join(" ")),
        ),
    }
}

/// The `Ready` condition: `ContainersReady` combined with the readiness gates.
fn pod_ready(containers: &Condition, desired: &DesiredPod) -> Condition {
    let gates = desired.spec().readiness_gates.iter().flatten();
    let unmet = Vec::from_iter(gates.filter_map(|gate| {
        let kind = &gate.condition_type;
        match desired.condition(kind).map(|gate| gate.status.as_str()) {
            Some("True") => None,
            Some(status) => Some(format!(
                "the status of pod readiness gate {kind:?} is not \"True\", but {status}"
            )),
            None => Some(format!(
                "corresponding condition of pod readiness gate {kind:?} does not exist."
            )),
        }
    }));
    let (reason, message) = match containers.is_true && !unmet.is_empty() {
        true => ("ReadinessGatesNotReady", unmet.join(", ")),
        false => (containers.reason, containers.message.clone()),
    };
    Condition {
        kind: "Ready",
        is_true: containers.is_true && unmet.is_empty(),
        reason,
        message,
    }
}
