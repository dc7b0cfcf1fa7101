//! The conditions of a pod that its node knows.
//!
//! What others say (`PodScheduled`, readiness gates) is left to them. A condition's time moves only when its
//! status does.

use k8s_openapi::api::core::v1::PodCondition;
use orc_base::Time;
use orc_kube::seconds;
use orc_swarm::keys::UNHEALTHY;
use serde_json::{Value, json};

use crate::agent::attempt::{Attempt, Health};
use crate::agent::known::Known;
use crate::agent::life::go::has_started;
use crate::agent::life::resize;
use crate::agent::status::containers::is_ready;
use crate::agent::unit::{DesiredPod, Role, Unit};

/// The condition that a pod has only while it holds.
pub(super) const RESIZING: &str = "PodResizeInProgress";

/// What a condition says.
struct Says {
    kind: &'static str,
    holds: bool,
    /// Why not; or why nobody should care.
    reason: &'static str,
    message: String,
}

/// The conditions, as JSON.
pub(crate) fn conditions(known: &Known, wish: &DesiredPod, phase: &str, now: Time) -> Vec<Value> {
    let old = wish.status().conditions.as_deref().unwrap_or_default();
    let ended = matches!(phase, "Succeeded" | "Failed");
    let ready = containers_ready(known, wish, ended, phase);
    let all = [
        Says {
            kind: "PodReadyToStartContainers",
            holds: known.sandbox.is_some() && !ended,
            reason: "",
            message: String::new(),
        },
        initialised(known, wish, phase),
        with_gates(&ready, wish, old),
        ready,
    ];
    let is_resizing = |unit: &Unit| {
        known
            .last(unit.name())
            .is_some_and(|last| resize::pending(wish, unit, last).is_some())
    };
    let resizing = wish.units.iter().any(is_resizing).then(|| Says {
        kind: RESIZING,
        holds: true,
        reason: "",
        message: String::new(),
    });
    all.iter()
        .chain(&resizing)
        .map(|says| says.to_json(old, now))
        .collect()
}

impl Says {
    fn to_json(&self, old: &[PodCondition], now: Time) -> Value {
        let status = if self.holds { "True" } else { "False" };
        let before = old.iter().find(|condition| condition.type_ == self.kind);
        let since = before.filter(|before| before.status == status);
        let since = since.and_then(|before| before.last_transition_time.as_ref());
        let mut condition = json!({
            "type": self.kind,
            "status": status,
            "lastTransitionTime": since.map_or_else(|| json!(seconds(now)), |time| json!(time)),
        });
        for (field, text) in [("reason", self.reason), ("message", self.message.as_str())] {
            if !text.is_empty() {
                condition[field] = json!(text);
            }
        }
        condition
    }
}

fn initialised(known: &Known, wish: &DesiredPod, phase: &str) -> Says {
    let says = |holds, reason, message| Says {
        kind: "Initialized",
        holds,
        reason,
        message,
    };
    let began = wish
        .of(Role::Main)
        .any(|unit| known.last(unit.name()).is_some());
    if phase == "Succeeded" {
        return says(true, "PodCompleted", String::new());
    }
    let waits = |unit: &&Unit| match (unit.role, known.last(unit.name())) {
        (Role::Sidecar, Some(last)) => !has_started(known, unit, last),
        (_, last) => !last.is_some_and(has_succeeded),
    };
    let open: Vec<&str> = match began {
        true => Vec::new(),
        false => wish.first().filter(waits).map(Unit::name).collect(),
    };
    match open.is_empty() {
        true => says(true, "", String::new()),
        false => says(
            false,
            "ContainersNotInitialized",
            format!("containers with incomplete status: [{}]", open.join(" ")),
        ),
    }
}

fn has_succeeded(attempt: &Attempt) -> bool {
    attempt.exit().is_some_and(|exit| exit.code == 0)
}

fn containers_ready(known: &Known, wish: &DesiredPod, ended: bool, phase: &str) -> Says {
    let says = |holds, reason, message| Says {
        kind: "ContainersReady",
        holds,
        reason,
        message,
    };
    if ended {
        let reason = match phase {
            "Succeeded" => "PodCompleted",
            _ => "PodFailed",
        };
        return says(false, reason, String::new());
    }
    for attempt in wish.units.iter().filter_map(|unit| known.running(unit)) {
        if let Health::Failing { output, .. } = &attempt.health {
            return says(false, UNHEALTHY, format!("unhealthy: {output}"));
        }
    }
    let serve = |unit: &&Unit| matches!(unit.role, Role::Main | Role::Sidecar);
    let unready = wish.units.iter().filter(serve);
    let unready = unready.filter(|unit| !is_ready(known, unit));
    let names: Vec<&str> = unready.map(Unit::name).collect();
    match names.is_empty() {
        true => says(true, "", String::new()),
        false => says(
            false,
            "ContainersNotReady",
            format!("containers with unready status: [{}]", names.join(" ")),
        ),
    }
}

/// `Ready`: the containers, and what else the pod waits for.
fn with_gates(containers: &Says, wish: &DesiredPod, old: &[PodCondition]) -> Says {
    let gates = wish.spec().readiness_gates.iter().flatten();
    let open = |kind: &str| old.iter().any(|c| c.type_ == kind && c.status == "True");
    let closed = gates
        .map(|gate| &gate.condition_type)
        .filter(|kind| !open(kind));
    let closed: Vec<String> = closed
        .map(|kind| format!("the status of pod readiness gate {kind:?} is not \"True\""))
        .collect();
    let (reason, message) = match containers.holds && !closed.is_empty() {
        true => ("ReadinessGatesNotReady", closed.join(", ")),
        false => (containers.reason, containers.message.clone()),
    };
    Says {
        kind: "Ready",
        holds: containers.holds && closed.is_empty(),
        reason,
        message,
    }
}
