//! Restart policies: whether and when an exited container is restarted. The functions are pure.
//!
//! As in Docker, the backoff starts at 100 ms, doubles up to a minute, and resets after ten seconds of
//! running. With Compose's `deploy.restart_policy`, the configured delay applies instead, and a restart that
//! outlasts the window does not count towards the limit. A manually stopped container is not restarted.

use std::time::Duration;

use orc_host::container::{RestartPolicy, RestartTiming};

const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// A run of at least this length resets the backoff.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(10);

/// The run that has just ended.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LastRun {
    pub code: i32,
    pub manually_stopped: bool,
    /// The automatic restarts that count towards the limit, including the one that began this run.
    pub attempts: u32,
    pub duration: Duration,
    /// The delay before this run. Zero after a manual start.
    pub last_delay: Duration,
}

/// A pending restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Retry {
    pub delay: Duration,
    /// The new number of restarts that count towards the limit.
    pub attempts: u32,
}

/// Returns the next restart, or `None` if the container stays stopped.
pub(crate) fn next_retry(
    policy: RestartPolicy,
    timing: RestartTiming,
    last_run: LastRun,
) -> Option<Retry> {
    let outlasted_window = timing
        .window
        .is_some_and(|window| last_run.duration >= window);
    let attempts = last_run
        .attempts
        .saturating_sub(u32::from(outlasted_window));
    let should_restart = !last_run.manually_stopped
        && restarts_on_exit(policy, last_run.code)
        && attempts < max_attempts(policy, timing);
    should_restart.then(|| Retry {
        delay: timing.delay.unwrap_or_else(|| backoff(last_run)),
        attempts: attempts.saturating_add(1),
    })
}

fn backoff(last_run: LastRun) -> Duration {
    match last_run.last_delay {
        _ if last_run.duration >= BACKOFF_RESET_AFTER => INITIAL_BACKOFF,
        Duration::ZERO => INITIAL_BACKOFF,
        last_delay => (last_delay * 2).min(MAX_BACKOFF),
    }
}

fn restarts_on_exit(policy: RestartPolicy, code: i32) -> bool {
    match policy {
        RestartPolicy::No => false,
        RestartPolicy::Always | RestartPolicy::UnlessStopped => true,
        RestartPolicy::OnFailure { .. } => code != 0,
    }
}

/// The limit on restarts. As in Docker, 0 means unlimited.
fn max_attempts(policy: RestartPolicy, timing: RestartTiming) -> u32 {
    let policy_limit = match policy {
        RestartPolicy::OnFailure { max_retries } => max_retries,
        _ => None,
    };
    let limit = policy_limit.or(timing.max_attempts);
    limit.filter(|limit| *limit > 0).unwrap_or(u32::MAX)
}

/// Whether a container is started after the host has booted.
pub(crate) fn starts_at_boot(
    policy: RestartPolicy,
    was_running: bool,
    manually_stopped: bool,
) -> bool {
    match policy {
        RestartPolicy::No => false,
        RestartPolicy::Always => true,
        RestartPolicy::UnlessStopped => !manually_stopped,
        RestartPolicy::OnFailure { .. } => was_running,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAILED_RUN: LastRun = LastRun {
        code: 1,
        manually_stopped: false,
        attempts: 0,
        duration: Duration::from_millis(5),
        last_delay: Duration::ZERO,
    };

    const DEFAULT_TIMING: RestartTiming = RestartTiming {
        delay: None,
        window: None,
        max_attempts: None,
    };

    fn wait(timing: RestartTiming, last_run: LastRun) -> Duration {
        next_retry(RestartPolicy::Always, timing, last_run)
            .unwrap()
            .delay
    }

    #[test]
    fn backoff_doubles_up_to_a_minute_and_resets() {
        let mut last_delay = Duration::ZERO;
        let mut delays = Vec::new();
        for _ in 0..12 {
            last_delay = wait(
                DEFAULT_TIMING,
                LastRun {
                    last_delay,
                    ..FAILED_RUN
                },
            );
            delays.push(last_delay.as_millis());
        }
        assert_eq!(delays[..4], [100, 200, 400, 800]);
        assert_eq!(delays[10..], [60_000, 60_000]);
        let steady = LastRun {
            last_delay,
            duration: BACKOFF_RESET_AFTER,
            ..FAILED_RUN
        };
        assert_eq!(wait(DEFAULT_TIMING, steady), INITIAL_BACKOFF);
    }

    #[test]
    fn configured_delay_is_constant() {
        for delay in [Duration::ZERO, Duration::from_secs(300)] {
            let timing = RestartTiming {
                delay: Some(delay),
                ..DEFAULT_TIMING
            };
            for last_delay in [Duration::ZERO, delay] {
                assert_eq!(
                    wait(
                        timing,
                        LastRun {
                            last_delay,
                            ..FAILED_RUN
                        }
                    ),
                    delay
                );
            }
        }
    }

    /// Returns, for each run length in milliseconds, whether a restart follows.
    fn restarts_after(policy: RestartPolicy, timing: RestartTiming, runs: &[u64]) -> Vec<bool> {
        let mut attempts = 0;
        let results = runs.iter().map(|millis| {
            let last_run = LastRun {
                attempts,
                duration: Duration::from_millis(*millis),
                ..FAILED_RUN
            };
            let next = next_retry(policy, timing, last_run);
            attempts = next.map_or(attempts, |next| next.attempts);
            next.is_some()
        });
        results.collect()
    }

    #[test]
    fn restarts_that_outlast_the_window_are_not_counted() {
        let two = RestartTiming {
            max_attempts: Some(2),
            ..DEFAULT_TIMING
        };
        let on_failure = RestartPolicy::OnFailure {
            max_retries: Some(2),
        };
        for (policy, timing) in [(RestartPolicy::Always, two), (on_failure, DEFAULT_TIMING)] {
            assert_eq!(
                restarts_after(policy, timing, &[5, 5, 5]),
                [true, true, false]
            );
            let windowed = RestartTiming {
                window: Some(Duration::from_millis(100)),
                ..timing
            };
            // The first run was started manually, so outlasting the window refunds no attempt.
            assert_eq!(
                restarts_after(policy, windowed, &[500, 5, 100, 500, 99]),
                [true, true, true, true, false]
            );
        }
        let unlimited = RestartTiming {
            max_attempts: Some(0),
            ..DEFAULT_TIMING
        };
        assert_eq!(
            restarts_after(RestartPolicy::Always, unlimited, &[5; 9]),
            [true; 9]
        );
    }

    #[test]
    fn each_policy_decides_whether_to_restart() {
        let on_failure = |limit| RestartPolicy::OnFailure { max_retries: limit };
        let ok = LastRun {
            code: 0,
            ..FAILED_RUN
        };
        let third = LastRun {
            attempts: 3,
            ..FAILED_RUN
        };
        let manually_stopped = LastRun {
            manually_stopped: true,
            ..FAILED_RUN
        };
        for (policy, last_run, restarts) in [
            (RestartPolicy::No, FAILED_RUN, false),
            (RestartPolicy::Always, ok, true),
            (RestartPolicy::Always, manually_stopped, false),
            (RestartPolicy::UnlessStopped, ok, true),
            (on_failure(None), ok, false),
            (on_failure(None), third, true),
            (on_failure(Some(0)), third, true),
            (on_failure(Some(3)), third, false),
            (on_failure(Some(4)), third, true),
        ] {
            assert_eq!(
                next_retry(policy, DEFAULT_TIMING, last_run).is_some(),
                restarts,
                "{policy:?}"
            );
        }
    }

    #[test]
    fn only_unless_stopped_honours_manual_stop_at_boot() {
        for (policy, was_running, manually_stopped, starts) in [
            (RestartPolicy::No, true, false, false),
            (RestartPolicy::Always, false, true, true),
            (RestartPolicy::UnlessStopped, false, true, false),
            (RestartPolicy::UnlessStopped, true, false, true),
            (
                RestartPolicy::OnFailure { max_retries: None },
                true,
                false,
                true,
            ),
            (
                RestartPolicy::OnFailure { max_retries: None },
                false,
                false,
                false,
            ),
        ] {
            assert_eq!(
                starts_at_boot(policy, was_running, manually_stopped),
                starts,
                "{policy:?}"
            );
        }
    }
}
