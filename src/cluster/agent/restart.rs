//! Whether and when a container is started again, as Kubernetes does it.
//!
//! Pure. The first restart is at once; then it waits 10 s, doubled each time up to five minutes. Who has run
//! for ten minutes begins anew. How long to wait after an attempt stands on the container itself, so it is
//! known to whoever looks. Tasks of Docker Swarm have a pace of their own.

use std::time::Duration;

use k8s_openapi::api::core::v1::ContainerRestartRule;
use orc_base::Time;
use orc_host::container::{Exit, RestartTiming};

use crate::agent::attempt::{Attempt, Life, ran};
use crate::agent::unit::{Policy, Role, Unit, policy};

/// The first wait.
const FIRST: Duration = Duration::from_secs(10);
/// The longest.
const MOST: Duration = Duration::from_secs(300);
/// Who has run so long has started well.
const WELL: Duration = Duration::from_secs(600);

/// The wait of Docker Swarm, for tasks that say none.
const OF_SWARM: Duration = Duration::from_secs(5);

/// The first and the longest wait of a Compose container, and the run time that resets it, as on one host.
const OF_COMPOSE: [Duration; 3] = [
    Duration::from_millis(100),
    Duration::from_secs(60),
    Duration::from_secs(10),
];

/// What comes next for a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Next {
    /// It runs.
    Goes,
    /// Another attempt.
    Start {
        /// Not before this time.
        at: Time,
        /// Its number.
        number: u32,
        /// How long to wait after it.
        wait: Duration,
    },
    /// It has ended for good.
    Over {
        /// Whether it did what it should.
        well: bool,
    },
}

/// What comes next for a unit. `replaced`: it was ended to be started again.
pub(crate) fn next(unit: &Unit, pod: Policy, last: Option<&Attempt>, replaced: bool) -> Next {
    let Some(last) = last else {
        return Next::Start {
            at: Time::EPOCH,
            number: 0,
            wait: Duration::ZERO,
        };
    };
    let exit = match &last.life {
        Life::Runs { .. } => return Next::Goes,
        // Its making was cut off: it makes way for one that is whole.
        Life::Made => {
            return Next::Start {
                at: Time::EPOCH,
                number: last.mark.number,
                wait: last.mark.wait,
            };
        }
        Life::Ended(exit) => exit,
    };
    let is_tired = unit
        .pace
        .is_some_and(|pace| is_tired(pace, last.mark.number, ran(exit)));
    let replaced = replaced && pod != Policy::Never;
    if !replaced && (is_tired || !starts_again(unit, pod, exit)) {
        return Next::Over {
            well: exit.code == 0,
        };
    }
    let (before, wait) = match unit.pace {
        Some(RestartTiming { delay: None, .. }) if unit.is_compose => {
            let [first, longest, steady] = OF_COMPOSE;
            let wait = if ran(exit) >= steady {
                first
            } else {
                last.mark.wait.max(first)
            };
            (wait, (wait * 2).min(longest))
        }
        Some(pace) => (pace.delay.unwrap_or(OF_SWARM), Duration::ZERO),
        None => waits(last.mark.wait, ran(exit)),
    };
    Next::Start {
        at: exit.finished_at.plus(before),
        number: last.mark.number + 1,
        wait,
    }
}

/// How long to wait after an attempt, and after the one that follows.
fn waits(own: Duration, ran: Duration) -> (Duration, Duration) {
    match own {
        _ if ran >= WELL => (Duration::ZERO, FIRST),
        Duration::ZERO => (Duration::ZERO, FIRST),
        own => (own, (own * 2).min(MOST)),
    }
}

/// Whether a task has been started as often as it may be. One that ran through its window counts for nothing.
fn is_tired(pace: RestartTiming, restarts: u32, ran: Duration) -> bool {
    let has_succeeded = pace.window.is_some_and(|window| ran >= window);
    let most = pace.max_attempts.filter(|most| *most > 0);
    !has_succeeded && most.is_some_and(|most| restarts >= most)
}

fn starts_again(unit: &Unit, pod: Policy, exit: &Exit) -> bool {
    let failed = exit.code != 0;
    match unit.role {
        Role::Sidecar => true,
        Role::Ephemeral => false,
        Role::Init | Role::Main => {
            let rules = unit.container.restart_policy_rules.iter().flatten();
            if rules.into_iter().any(|rule| fits(rule, exit.code)) {
                return true;
            }
            match policy(unit.container.restart_policy.as_deref()).unwrap_or(pod) {
                Policy::Always => unit.role == Role::Main || failed,
                Policy::OnFailure => failed,
                Policy::Never => false,
            }
        }
    }
}

fn fits(rule: &ContainerRestartRule, code: i32) -> bool {
    rule.action == "Restart"
        && rule.exit_codes.as_ref().is_some_and(|codes| {
            let named = codes.values.iter().flatten().any(|value| *value == code);
            match codes.operator.as_str() {
                "In" => named,
                "NotIn" => !named,
                _ => false,
            }
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_longer_each_time() {
        let mut wait = Duration::ZERO;
        let mut seen = Vec::new();
        for _ in 0..8 {
            let (before, next) = waits(wait, Duration::from_secs(1));
            seen.push(before.as_secs());
            wait = next;
        }
        assert_eq!(seen, [0, 10, 20, 40, 80, 160, 300, 300]);
        let after_long = waits(MOST, WELL);
        assert_eq!(after_long, (Duration::ZERO, FIRST));
    }

    #[test]
    fn tasks_are_started_as_often_as_they_may_be() {
        let pace = RestartTiming {
            max_attempts: Some(2),
            window: Some(WELL),
            ..RestartTiming::default()
        };
        assert!(!is_tired(pace, 1, FIRST) && is_tired(pace, 2, FIRST));
        assert!(!is_tired(pace, 2, WELL) && !is_tired(RestartTiming::default(), 9, FIRST));
    }
}
