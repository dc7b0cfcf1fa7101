//! Decides when a wait may end on an early health probe.
//!
//! Two things depend on the time until the first regular probe. A replacement that crashes within it fails its release,
//! so only a regular probe judges one. And a container that was merely started has that time to get ready, so an early
//! probe releases a dependant only once the containers with such a head start are ready too.

use std::time::Duration;

use orc_host::container::{Container, EARLY_PROBES_LABEL, State};

use crate::model::Project;
use crate::plan::WaitCondition;
use crate::plan::compare::meets_condition;

/// The value of [`EARLY_PROBES_LABEL`] on a container that replaces another.
pub(super) const REPLACEMENT: &str = "replacement";

/// Docker's defaults.
const INTERVAL: Duration = Duration::from_secs(30);
const START_INTERVAL: Duration = Duration::from_secs(5);

/// Lets a wait end on an early probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EarlyProbes {
    /// How long the wait takes at least with Docker's timing.
    pub(super) first_regular: Duration,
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
