//! Finds what Docker's timing would start before a wait ends. An [early probe](super::early) must not cost it that lead.

use std::time::Duration;

use orc_host::container::{Container, HealthStatus};

use crate::plan::cluster_action::ClusterAction;
use crate::plan::compare::has_completed;
use crate::plan::{Action, Operation, Plan, WaitCondition};

/// Whether a container no longer needs its head start.
pub(crate) fn is_ready(container: &Container) -> bool {
    match &container.health {
        Some(health) => health.status == HealthStatus::Healthy,
        None => {
            container.details.is_listening
                || container.details.next_run.is_some()
                || has_completed(container)
        }
    }
}

/// The steps that start something before `wait` would end with Docker's timing.
pub(crate) fn steps<'p>(plan: &'p Plan, wait: &Operation) -> Vec<&'p Operation> {
    if least_duration(&wait.action).is_zero() {
        return Vec::new();
    }
    let mut ends: Vec<Duration> = Vec::new();
    for step in plan.operations() {
        let start = step.after.iter().map(|earlier| ends[*earlier]).max();
        ends.push(start.unwrap_or_default() + least_duration(&step.action));
    }
    let steps = plan.operations().iter();
    steps
        .filter(|step| started(&step.action).is_some() && ends[step.id] < ends[wait.id])
        .collect()
}

/// The container or the service that a step starts.
pub(crate) fn started(action: &Action) -> Option<&str> {
    match action {
        Action::StartContainer { name } | Action::RestartContainer { name, .. } => Some(name),
        Action::Cluster(action) => match &**action {
            ClusterAction::Create(spec)
            | ClusterAction::Update(spec)
            | ClusterAction::Start(spec) => Some(&spec.name),
            _ => None,
        },
        _ => None,
    }
}

/// Zero for everything but the wait for a healthy dependency.
fn least_duration(action: &Action) -> Duration {
    let (until, early) = match action {
        Action::Wait { until, early, .. } => (Some(*until), *early),
        Action::Cluster(action) => match &**action {
            ClusterAction::Wait(wait) => (wait.until, wait.early),
            _ => (None, None),
        },
        _ => (None, None),
    };
    let early = early.filter(|_| until == Some(WaitCondition::Healthy));
    early.map_or(Duration::ZERO, |early| early.first_regular)
}
