//! Decides when a wait may end on an early health probe.
//!
//! Two things depend on the time until the first regular probe. A replacement that crashes within it fails its release,
//! so only a regular probe judges one. And a container that was merely started has that time to get ready, so an early
//! probe releases a dependant only once the containers with such a [head start](head_start) are ready too.

use std::time::Duration;

use orc_host::container::{Container, EARLY_PROBES_LABEL, HealthStatus, State};

use crate::model::Project;
use crate::plan::cluster_action::ClusterAction;
use crate::plan::compare::{has_completed, meets_condition};
use crate::plan::{Action, Operation, Plan, WaitCondition};

/// The value of [`EARLY_PROBES_LABEL`] on a container that replaces another.
pub(super) const REPLACEMENT: &str = "replacement";

/// Docker's defaults.
const INTERVAL: Duration = Duration::from_secs(30);
const START_INTERVAL: Duration = Duration::from_secs(5);

/// Lets a wait end on an early probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EarlyProbes {
    /// How long the wait takes at least with Docker's timing.
    first_regular: Duration,
}

impl EarlyProbes {
    /// For a wait for `service`. `None` if it needs a regular probe.
    pub(crate) fn allow(
        project: &Project,
        service: &str,
        until: WaitCondition,
        is_replacement: bool,
    ) -> Option<Self> {
        let is_allowed = match until {
            WaitCondition::Healthy => true,
            WaitCondition::Ready => !is_replacement,
            WaitCondition::Completed => false,
        };
        let check = project
            .service(service)
            .and_then(|service| service.healthcheck.as_ref());
        let set = |value: Option<Duration>| value.filter(|value| !value.is_zero());
        let first_regular = match check {
            Some(check) if set(check.start_period).is_some() => {
                set(check.start_interval).unwrap_or(START_INTERVAL)
            }
            check => check
                .and_then(|check| set(check.interval))
                .unwrap_or(INTERVAL),
        };
        (is_allowed && !project.as_docker).then_some(Self { first_regular })
    }
}

pub(super) fn is_replacement(container: &Container) -> bool {
    let label = container.spec.labels.get(EARLY_PROBES_LABEL);
    label.is_some_and(|value| value == REPLACEMENT)
}

/// Like [`meets_condition`], and with `accepts_early` an early probe counts.
pub(crate) fn passes(container: &Container, until: WaitCondition, accepts_early: bool) -> bool {
    meets_condition(container, until)
        || accepts_early
            && container.details.is_health_early
            && matches!(container.state, State::Running { .. })
}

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
pub(crate) fn head_start<'p>(plan: &'p Plan, wait: &Operation) -> Vec<&'p Operation> {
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
