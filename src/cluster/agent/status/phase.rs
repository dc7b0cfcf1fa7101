//! A pod's status as a whole: phase, addresses and times.

use std::net::IpAddr;

use orc_base::Time;
use orc_kube::seconds;
use serde_json::{Value, json};

use crate::agent::attempt::{Attempt, Life};
use crate::agent::known::Known;
use crate::agent::life::outcome::{Outcome, outcome};
use crate::agent::status::{conditions, containers};
use crate::agent::unit::{DesiredPod, Role};

/// The status of a pod on the node with this address, whose agent has known it `since` then.
pub(crate) fn status(
    known: &Known,
    wish: &DesiredPod,
    node: IpAddr,
    since: Time,
    now: Time,
) -> Value {
    let phase = phase(known, wish, now);
    let started = wish.started().unwrap_or(since);
    let mut status = json!({
        "phase": phase,
        "conditions": conditions::conditions(known, wish, phase, now),
        "hostIP": node.to_string(),
        "hostIPs": [{ "ip": node.to_string() }],
        "startTime": seconds(started),
    });
    if let Some(generation) = wish.pod.metadata.generation {
        status["observedGeneration"] = generation.into();
    }
    for (field, roles) in [
        ("initContainerStatuses", &[Role::Init, Role::Sidecar][..]),
        ("containerStatuses", &[Role::Main]),
        ("ephemeralContainerStatuses", &[Role::Ephemeral]),
    ] {
        let units = wish.units.iter().filter(|unit| roles.contains(&unit.role));
        let all: Vec<Value> = units
            .map(|unit| containers::status(known, wish, unit, now))
            .collect();
        if !all.is_empty() {
            status[field] = all.into();
        }
    }
    let addresses = addresses(known, wish, node);
    if let Some(first) = addresses.first() {
        status["podIP"] = json!(first);
        let all = addresses.iter().map(|ip| json!({ "ip": ip }));
        status["podIPs"] = all.collect();
    }
    if phase == "Failed" && outcome(known, wish, now) == Outcome::TooLong {
        status["reason"] = json!("DeadlineExceeded");
        status["message"] = json!("Pod was active on the node longer than the specified deadline");
    }
    status
}

/// The addresses of a pod, the main one first; none without a sandbox.
pub(crate) fn addresses(known: &Known, wish: &DesiredPod, node: IpAddr) -> Vec<String> {
    let Some(sandbox) = &known.sandbox else {
        return Vec::new();
    };
    if wish.spec().host_network == Some(true) {
        return vec![node.to_string()];
    }
    let endpoints = sandbox.endpoints.iter();
    let all = endpoints.flat_map(|endpoint| {
        let ipv4 = endpoint.address.map(|address| address.to_string());
        let ipv6 = endpoint.ipv6.map(|place| place.address.to_string());
        ipv4.into_iter().chain(ipv6)
    });
    all.collect()
}

/// `status.phase`, as the kubelet finds it. It says that a pod has ended when nothing of it runs any more.
fn phase(known: &Known, wish: &DesiredPod, now: Time) -> &'static str {
    let still = known.attempts.values().any(Attempt::runs);
    match outcome(known, wish, now) {
        Outcome::Told if wish.phase() == "Succeeded" => return "Succeeded",
        Outcome::Told => return "Failed",
        Outcome::Succeeded if !still => return "Succeeded",
        Outcome::Failed | Outcome::TooLong if !still => return "Failed",
        _ => {}
    }
    let mains = wish.of(Role::Main);
    let lives = mains.map(|unit| known.last(unit.name()).map(|last| &last.life));
    let lives: Vec<Option<&Life>> = lives.collect();
    if lives
        .iter()
        .any(|life| matches!(life, None | Some(Life::Made)))
    {
        return "Pending";
    }
    let codes = || {
        lives.iter().flatten().filter_map(|life| match life {
            Life::Ended(exit) => Some(exit.code),
            Life::Made | Life::Runs { .. } => None,
        })
    };
    // What was deleted does not start again, whatever its policy says.
    match wish.leaves_within().is_some() && !still {
        true if codes().all(|code| code == 0) => "Succeeded",
        true => "Failed",
        false => "Running",
    }
}
