//! Derives the problems of containers from their status, without I/O.

use std::net::SocketAddr;

use orc_base::Time;
use orc_compose::converge::diagnosis::Diagnosis;
use orc_compose::state::labels::ONE_OFF;
use orc_docker_api::health::Problem;
use orc_host::container::origin::Origin;
use orc_host::container::{Container, State};
use orc_host::ingress::RouteStatus;

use crate::problem;

pub(crate) fn container_problem(
    container: &Container,
    routes: &[RouteStatus],
    now: Time,
) -> Option<Problem> {
    let diagnosis = Diagnosis::without_log(container).with_restarts(container, now);
    if !diagnosis.failed {
        return None;
    }
    let origin = Origin::new(&container.id, &container.name, &container.labels);
    let route = format!("{}/{}", origin.project, origin.service);
    let is_idle = routes.iter().any(|candidate| {
        candidate.name == route && candidate.notes.iter().any(|note| note == "idle")
    });
    let status = match &container.state {
        State::Exited { .. } if is_idle => return None,
        State::Exited { exit } => format!("Exited ({})", exit.code),
        State::Restarting { .. } => "Restarting".to_owned(),
        State::Created { .. } => "Cannot start".to_owned(),
        _ if diagnosis.is_crash_loop => problem::CRASH_LOOP.to_owned(),
        _ => "Unhealthy".to_owned(),
    };
    let reason = match container.details.restarts {
        Some(restarts) if diagnosis.is_crash_loop => restarts.to_string(),
        _ => diagnosis.status,
    };
    Some(instance_problem(container, &status, &reason))
}

/// `socket` is on a loopback address, and the only listener on a published port.
pub(crate) fn port_problem(container: &Container, socket: SocketAddr) -> Problem {
    let reason = format!(
        "its port is published, but it listens only on {socket}: make it listen on 0.0.0.0:{}",
        socket.port()
    );
    instance_problem(container, "PortRefused", &reason)
}

fn instance_problem(container: &Container, status: &str, reason: &str) -> Problem {
    let origin = Origin::new(&container.id, &container.name, &container.labels);
    let is_one_off = container
        .labels
        .get(ONE_OFF)
        .is_some_and(|value| value == "True");
    let (kind, name) = if origin.service.is_empty() || is_one_off {
        ("container", &origin.name)
    } else {
        ("service", &origin.service)
    };
    Problem {
        instance: container.name.clone(),
        cluster: !origin.pod.is_empty(),
        ..problem::new(kind, &origin.project, name, status, reason)
    }
}
