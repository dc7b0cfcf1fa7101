//! The pod conditions that the node owns.
//!
//! Conditions of other writers (`PodScheduled`, readiness gates) are left alone. `lastTransitionTime` changes
//! only when the status does.

use k8s_openapi::api::core::v1::PodCondition;
use orc_base::Time;
use orc_kube::format_time;
use orc_swarm::keys::UNHEALTHY;
use serde_json::{Value, json};

use crate::attempt::{Attempt, Health};
use crate::desired::{DesiredPod, PodContainer, Role};
use crate::lifecycle::resize;
use crate::lifecycle::sync::has_started;
use crate::pod_state::PodState;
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
    let old = desired.status().conditions.as_deref().unwrap_or_default();
    let is_terminal = matches!(phase, "Succeeded" | "Failed");
    let ready = containers_ready(state, desired, is_terminal, phase);
    let all = [
        Condition {
            kind: "PodReadyToStartContainers",
            is_true: state.sandbox.is_some() && !is_terminal,
            reason: "",
            message: String::new(),
        },
        initialized(state, desired, phase),
        pod_ready(&ready, desired, old),
        ready,
    ];
    let is_resizing = |container: &PodContainer| {
        state
            .last_attempt(container.name())
            .is_some_and(|last| resize::pending(desired, container, last).is_some())
    };
    let resizing = desired
        .containers
        .iter()
        .any(is_resizing)
        .then(|| Condition {
            kind: RESIZING,
            is_true: true,
            reason: "",
            message: String::new(),
        });
    all.iter()
        .chain(&resizing)
        .map(|condition| condition.to_json(old, now))
        .collect()
}

impl Condition {
    fn to_json(&self, old: &[PodCondition], now: Time) -> Value {
        let status = if self.is_true { "True" } else { "False" };
        let before = old.iter().find(|condition| condition.type_ == self.kind);
        let since = before.filter(|before| before.status == status);
        let since = since.and_then(|before| before.last_transition_time.as_ref());
        let mut condition = json!({
            "type": self.kind,
            "status": status,
            "lastTransitionTime": since.map_or_else(|| json!(format_time(now)), |time| json!(time)),
        });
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
    let incomplete: Vec<&str> = match has_main_started {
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
    for attempt in desired
        .containers
        .iter()
        .filter_map(|container| state.running_attempt(container))
    {
        if let Health::Failing { output, .. } = &attempt.health {
            return condition(false, UNHEALTHY, format!("unhealthy: {output}"));
        }
    }
    let counts_for_readiness =
        |container: &&PodContainer| matches!(container.role, Role::Main | Role::Sidecar);
    let unready = desired.containers.iter().filter(counts_for_readiness);
    let unready = unready.filter(|container| !is_ready(state, container));
    let names: Vec<&str> = unready.map(PodContainer::name).collect();
    match names.is_empty() {
        true => condition(true, "", String::new()),
        false => condition(
            false,
            "ContainersNotReady",
            format!("containers with unready status: [{}]", names.join(" ")),
        ),
    }
}

/// The `Ready` condition: `ContainersReady` combined with the readiness gates.
fn pod_ready(containers: &Condition, desired: &DesiredPod, old: &[PodCondition]) -> Condition {
    let gates = desired.spec().readiness_gates.iter().flatten();
    let is_passed = |kind: &str| old.iter().any(|c| c.type_ == kind && c.status == "True");
    let unmet = gates
        .map(|gate| &gate.condition_type)
        .filter(|kind| !is_passed(kind));
    let unmet: Vec<String> = unmet
        .map(|kind| format!("the status of pod readiness gate {kind:?} is not \"True\""))
        .collect();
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
