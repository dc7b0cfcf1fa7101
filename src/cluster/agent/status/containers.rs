//! What the cluster is told of one container.

use orc_base::Time;
use orc_kube::seconds;
use serde_json::{Value, json};

use crate::agent::attempt::{Attempt, Health, Life};
use crate::agent::known::{Busy, Known, Lane, Wait};
use crate::agent::life::outcome;
use crate::agent::life::resize;
use crate::agent::restart::Next;
use crate::agent::unit::{DesiredPod, Role, Unit};
use crate::object::Facts;

/// What a container's state is, beside its attempts.
enum State<'k> {
    Runs(Time),
    Ended(&'k Attempt),
    Waits { reason: String, message: String },
}

/// The status of one container.
pub(crate) fn status(known: &Known, wish: &DesiredPod, unit: &Unit, now: Time) -> Value {
    let last = known.last(unit.name());
    let state = state(known, wish, unit, now);
    let ended = match (&state, last) {
        (State::Waits { .. }, Some(last)) if last.exit().is_some() => Some(last),
        _ => before(known, unit),
    };
    let mut status = json!({
        "name": unit.name(),
        "image": unit.image(),
        "imageID": last.map_or("", |last| last.image_id.as_str()),
        "ready": is_ready(known, unit),
        "started": matches!(state, State::Runs(_)) && has_started(known, unit),
        "restartCount": last.map_or(0, |last| last.mark.number),
        "state": state.to_json(),
        "lastState": ended.map_or(json!({}), |ended| json!({ "terminated": terminated(ended) })),
    });
    if let Some(last) = last {
        status["containerID"] = json!(container_id(&last.id));
        // Until a resize is done, the status keeps the resources from before.
        let told = wish
            .pod
            .status
            .iter()
            .flat_map(|pod| {
                pod.container_statuses
                    .iter()
                    .chain(&pod.init_container_statuses)
            })
            .flatten();
        let resources = match resize::pending(wish, unit, last) {
            Some(_) => told
                .filter(|told| told.name == unit.name())
                .find_map(|told| told.resources.as_ref()),
            None => unit.container.resources.as_ref(),
        };
        if let Some(resources) = resources {
            status["resources"] = json!(resources);
        }
        if let Some(requests) = unit
            .container
            .resources
            .as_ref()
            .and_then(|own| own.requests.as_ref())
        {
            status["allocatedResources"] = json!(requests);
        }
    }
    status
}

/// A container's id as the cluster knows it.
pub(crate) fn container_id(id: &str) -> String {
    format!("orc://{id}")
}

/// Whether a container can serve; one that initialised, whether it did.
pub(crate) fn is_ready(known: &Known, unit: &Unit) -> bool {
    let Some(last) = known.last(unit.name()) else {
        return false;
    };
    match &last.life {
        Life::Runs { .. } => {
            let probes = known.memory.probes.get(&last.id);
            last.health == Health::Passing
                && !is_starting(known, unit)
                && probes.is_some_and(|probes| probes.ready)
        }
        Life::Ended(exit) => unit.role == Role::Init && exit.code == 0,
        Life::Made => false,
    }
}

fn has_started(known: &Known, unit: &Unit) -> bool {
    let last = known.last(unit.name());
    let probes = last.and_then(|last| known.memory.probes.get(&last.id));
    probes.is_some_and(|probes| probes.started)
}

/// Whether its start is still under way, hooks included.
fn is_starting(known: &Known, unit: &Unit) -> bool {
    let place = Lane::Unit(unit.name().to_owned());
    known.memory.busy.get(&place) == Some(&Busy::Works)
}

/// The attempt before the last one.
fn before<'k>(known: &'k Known, unit: &Unit) -> Option<&'k Attempt> {
    let attempts = known.attempts_at(unit.name());
    let (last, before) = attempts.split_last()?;
    if let Some(run) = known.memory.previous_runs.get(&last.id) {
        return Some(run);
    }
    before.last().copied().filter(|one| one.exit().is_some())
}

fn state<'k>(known: &'k Known, wish: &DesiredPod, unit: &Unit, now: Time) -> State<'k> {
    let waiting = |wait: &Wait| State::Waits {
        reason: wait.reason.clone(),
        message: wait.message.clone(),
    };
    let failed = [
        Lane::Unit(unit.name().to_owned()),
        Lane::Image(unit.name().to_owned()),
    ];
    let failed = failed
        .iter()
        .find_map(|place| known.memory.waits.get(place));
    let last = known.last(unit.name());
    match last.map(|last| (last, &last.life)) {
        Some((_, Life::Runs { since })) if !is_starting(known, unit) => State::Runs(*since),
        Some((last, Life::Ended(exit))) => match outcome::next(known, wish, unit) {
            Next::Start { at, .. } if at > now => {
                let wait = at.since(exit.finished_at).as_secs();
                let (name, pod) = (unit.name(), &wish.pod);
                State::Waits {
                    reason: "CrashLoopBackOff".to_owned(),
                    message: format!(
                        "back-off {wait}s restarting failed container={name} pod={}_{}({})",
                        pod.name(),
                        pod.namespace(),
                        pod.uid()
                    ),
                }
            }
            Next::Start { .. } => failed.map_or(State::Ended(last), waiting),
            Next::Over { .. } | Next::Goes => State::Ended(last),
        },
        _ => failed.map_or_else(|| begins(known, wish, unit), waiting),
    }
}

/// A container that has not run yet, and nothing is wrong.
fn begins<'k>(known: &Known, wish: &DesiredPod, unit: &Unit) -> State<'k> {
    let places = [Lane::Sandbox, Lane::Volumes];
    let common = places
        .iter()
        .find_map(|place| known.memory.waits.get(place));
    let initialises = wish.first().next().is_some() && !is_starting(known, unit);
    let reason = match initialises && unit.role != Role::Ephemeral {
        true => "PodInitializing",
        false => "ContainerCreating",
    };
    State::Waits {
        reason: reason.to_owned(),
        message: common.map_or(String::new(), |wait| wait.message.clone()),
    }
}

impl State<'_> {
    fn to_json(&self) -> Value {
        match self {
            Self::Runs(since) => json!({ "running": { "startedAt": seconds(*since) } }),
            Self::Ended(attempt) => json!({ "terminated": terminated(attempt) }),
            Self::Waits { reason, message } => {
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
    let reason = match &attempt.told {
        Some(reason) => reason,
        None if exit.oom_killed => "OOMKilled",
        None if exit.started_at.is_none() => "StartError",
        None if exit.code == 0 => "Completed",
        None => "Error",
    };
    let mut terminated = json!({
        "exitCode": exit.code,
        "reason": reason,
        "startedAt": seconds(exit.started_at.unwrap_or(Time::EPOCH)),
        "finishedAt": seconds(exit.finished_at),
        "containerID": container_id(&attempt.id),
    });
    let message = attempt.message.as_ref().or(exit.error.as_ref());
    if let Some(message) = message.filter(|message| !message.is_empty()) {
        terminated["message"] = json!(message);
    }
    terminated
}
