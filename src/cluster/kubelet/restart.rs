//! Decides whether and when a container restarts. No I/O.
//!
//! As in Kubernetes, the first restart is immediate. The backoff then starts at 10 s, doubles up to five
//! minutes, and resets after ten minutes of running or with a new image. It is stored in a container label, so it survives an
//! agent restart. Swarm tasks and Compose containers have their own timing.

use std::time::Duration;

use k8s_openapi::api::core::v1::ContainerRestartRule;
use orc_base::Time;
use orc_host::container::{Exit, RestartTiming};

use crate::attempt::{Attempt, AttemptState, run_duration};
use crate::desired::{PodContainer, RestartPolicy, Role, parse_restart_policy};

const INITIAL_BACKOFF: Duration = Duration::from_secs(10);
const MAX_BACKOFF: Duration = Duration::from_secs(300);
/// A run of this length resets the backoff.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(600);

/// The action of a rule that restarts the whole pod.
pub(crate) const RESTART_ALL: &str = "RestartAllContainers";

/// Swarm's restart delay for tasks that specify none.
const SWARM_DEFAULT_DELAY: Duration = Duration::from_secs(5);

/// The initial and maximum backoff of a Compose container, and the run time that resets it, as on a single
/// host.
const COMPOSE_BACKOFF: [Duration; 3] = [
    Duration::from_millis(100),
    Duration::from_secs(60),
    Duration::from_secs(10),
];

/// What to do next with a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RestartDecision {
    Running,
    /// Start a new attempt.
    Start {
        /// The earliest start time.
        at: Time,
        restart_count: u32,
        /// The restart delay that applies when the new attempt exits.
        backoff: Duration,
    },
    /// The container has exited and will not restart.
    Finished {
        succeeded: bool,
    },
}

/// `is_forced`: the agent stopped the container in order to restart it.
pub(crate) fn decide(
    container: &PodContainer,
    pod_policy: RestartPolicy,
    last: Option<&Attempt>,
    is_forced: bool,
) -> RestartDecision {
    let Some(last) = last else {
        return RestartDecision::Start {
            at: Time::EPOCH,
            restart_count: 0,
            backoff: Duration::ZERO,
        };
    };
    let exit = match &last.state {
        AttemptState::Running { .. } => return RestartDecision::Running,
        // The start was interrupted after the creation, so the container is replaced.
        AttemptState::Created => {
            return RestartDecision::Start {
                at: Time::EPOCH,
                restart_count: last.meta.restart_count,
                backoff: last.meta.backoff,
            };
        }
        AttemptState::Exited(exit) => exit,
    };
    let is_exhausted = container.restart_timing.is_some_and(|timing| {
        has_exhausted_attempts(timing, last.meta.restart_count, run_duration(exit))
    });
    if !is_forced && (is_exhausted || !should_restart(container, pod_policy, exit)) {
        return RestartDecision::Finished {
            succeeded: exit.code == 0,
        };
    }
    let (delay, backoff) = match container.restart_timing {
        Some(RestartTiming { delay: None, .. }) if container.is_compose => {
            let [first, longest, reset_after] = COMPOSE_BACKOFF;
            let backoff = if run_duration(exit) >= reset_after {
                first
            } else {
                last.meta.backoff.max(first)
            };
            (backoff, (backoff * 2).min(longest))
        }
        Some(timing) => (timing.delay.unwrap_or(SWARM_DEFAULT_DELAY), Duration::ZERO),
        None if last.meta.image != container.image() => (Duration::ZERO, INITIAL_BACKOFF),
        None => next_backoff(last.meta.backoff, run_duration(exit)),
    };
    RestartDecision::Start {
        at: exit.finished_at.plus(delay),
        restart_count: last.meta.restart_count + 1,
        backoff,
    }
}

/// The delay before this restart, and the backoff for the next attempt.
fn next_backoff(current: Duration, run_time: Duration) -> (Duration, Duration) {
    match current {
        _ if run_time >= BACKOFF_RESET_AFTER => (Duration::ZERO, INITIAL_BACKOFF),
        Duration::ZERO => (Duration::ZERO, INITIAL_BACKOFF),
        current => (current, (current * 2).min(MAX_BACKOFF)),
    }
}

/// Whether a Swarm task has used up its `max_attempts`. A run that outlasted the window does not count.
fn has_exhausted_attempts(timing: RestartTiming, restarts: u32, run_time: Duration) -> bool {
    let has_succeeded = timing.window.is_some_and(|window| run_time >= window);
    let max_attempts = timing.max_attempts.filter(|max_attempts| *max_attempts > 0);
    !has_succeeded && max_attempts.is_some_and(|max_attempts| restarts >= max_attempts)
}

/// The container's own restart policy, or else the pod's.
pub(crate) fn policy(container: &PodContainer, pod_policy: RestartPolicy) -> RestartPolicy {
    parse_restart_policy(container.spec.restart_policy.as_deref()).unwrap_or(pod_policy)
}

fn should_restart(container: &PodContainer, pod_policy: RestartPolicy, exit: &Exit) -> bool {
    let failed = exit.code != 0;
    match (container.role, matching_action(container, exit.code)) {
        (Role::Ephemeral, _) => false,
        (Role::Sidecar, _) | (_, Some(RESTART_ALL)) => true,
        (Role::Init, _) if !failed => false,
        (_, Some(_)) => true,
        (_, None) => match policy(container, pod_policy) {
            RestartPolicy::Always => true,
            RestartPolicy::OnFailure => failed,
            RestartPolicy::Never => false,
        },
    }
}

/// The action of the first of the container's `restartPolicyRules` that matches an exit code.
pub(crate) fn matching_action(container: &PodContainer, code: i32) -> Option<&str> {
    let mut rules = container.spec.restart_policy_rules.iter().flatten();
    let rule = rules.find(|rule| rule_matches(rule, code))?;
    Some(&rule.action)
}

fn rule_matches(rule: &ContainerRestartRule, code: i32) -> bool {
    rule.exit_codes.as_ref().is_some_and(|codes| {
        let is_listed = codes.values.iter().flatten().any(|value| *value == code);
        match codes.operator.as_str() {
            "In" => is_listed,
            "NotIn" => !is_listed,
            _ => false,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_and_resets() {
        let mut backoff = Duration::ZERO;
        let mut delays = Vec::new();
        for _ in 0..8 {
            let (delay, next) = next_backoff(backoff, Duration::from_secs(1));
            delays.push(delay.as_secs());
            backoff = next;
        }
        assert_eq!(delays, [0, 10, 20, 40, 80, 160, 300, 300]);
        let after_long = next_backoff(MAX_BACKOFF, BACKOFF_RESET_AFTER);
        assert_eq!(after_long, (Duration::ZERO, INITIAL_BACKOFF));
    }

    #[test]
    fn swarm_tasks_respect_max_attempts() {
        let timing = RestartTiming {
            max_attempts: Some(2),
            window: Some(BACKOFF_RESET_AFTER),
            ..RestartTiming::default()
        };
        assert!(
            !has_exhausted_attempts(timing, 1, INITIAL_BACKOFF)
                && has_exhausted_attempts(timing, 2, INITIAL_BACKOFF)
        );
        assert!(
            !has_exhausted_attempts(timing, 2, BACKOFF_RESET_AFTER)
                && !has_exhausted_attempts(RestartTiming::default(), 9, INITIAL_BACKOFF)
        );
    }
}
