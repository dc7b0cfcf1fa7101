//! Computes a container's health status from probe results, and the time of the next probe.
//!
//! The functions are pure; `probe.rs` runs the probes. As in Docker, one success makes a container healthy,
//! `retries` consecutive failures make it unhealthy, and failures in the start period do not count until the
//! first success.

use std::time::Duration;

use orc_base::Time;
use orc_host::container::{Health, HealthStatus, Probe};
use orc_host::image::Healthcheck;

pub(crate) const MAX_LOG_ENTRIES: usize = 5;
pub(crate) const MAX_OUTPUT_BYTES: usize = 4096;

/// A health check with its defaults filled in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProbeConfig {
    pub command: Vec<String>,
    pub interval: Duration,
    pub timeout: Duration,
    /// The time after the start during which failures do not count.
    pub start_period: Duration,
    /// The interval during the start period.
    pub start_interval: Duration,
    /// The number of consecutive failures that make the container unhealthy.
    pub retries: u32,
}

/// The probe settings of a check that [`crate::config::effective::effective`] accepted; `None` when it has no
/// command.
pub(crate) fn probe_config(check: &Healthcheck) -> Option<ProbeConfig> {
    let (kind, rest) = check.test.split_first()?;
    let command = match kind.as_str() {
        "CMD" => rest.to_vec(),
        "CMD-SHELL" => ["/bin/sh", "-c"]
            .map(String::from)
            .into_iter()
            .chain(rest.iter().cloned())
            .collect(),
        _ => return None,
    };
    let or_default = |value: Option<Duration>, default| {
        value.filter(|value| !value.is_zero()).unwrap_or(default)
    };
    Some(ProbeConfig {
        command,
        interval: or_default(check.interval, Duration::from_secs(30)),
        timeout: or_default(check.timeout, Duration::from_secs(30)),
        start_period: check.start_period.unwrap_or_default(),
        start_interval: or_default(check.start_interval, Duration::from_secs(5)),
        retries: check.retries.filter(|retries| *retries > 0).unwrap_or(3),
    })
}

/// The health of a container that just started.
pub(crate) fn starting() -> Health {
    Health {
        status: HealthStatus::Starting,
        failing_streak: 0,
        log: Vec::new(),
    }
}

/// Returns the health after one more probe of a container that started at `started_at`.
pub(crate) fn apply_probe(
    previous: &Health,
    probe: Probe,
    started_at: Time,
    config: &ProbeConfig,
) -> Health {
    let in_start_period = previous.status == HealthStatus::Starting
        && probe.start.since(started_at) < config.start_period;
    let failing_streak = match probe.exit_code {
        0 => 0,
        _ if in_start_period => previous.failing_streak,
        _ => previous.failing_streak + 1,
    };
    let status = match probe.exit_code {
        0 => HealthStatus::Healthy,
        _ if failing_streak >= config.retries => HealthStatus::Unhealthy,
        _ => previous.status,
    };
    Health {
        status,
        failing_streak,
        log: append_to_log(previous, probe),
    }
}

/// The health that clients see. An early success changes nothing else.
pub(crate) fn reported(regular: Health, early_success: Option<Probe>) -> Health {
    match early_success {
        Some(probe) => Health {
            status: HealthStatus::Healthy,
            failing_streak: 0,
            log: append_to_log(&regular, probe),
        },
        None => regular,
    }
}

fn append_to_log(health: &Health, probe: Probe) -> Vec<Probe> {
    let excess = (health.log.len() + 1).saturating_sub(MAX_LOG_ENTRIES);
    let log = health.log.iter().skip(excess).cloned();
    log.chain([probe]).collect()
}

pub(crate) fn next_probe_delay(
    health: &Health,
    started_at: Time,
    now: Time,
    config: &ProbeConfig,
) -> Duration {
    let in_start_period =
        health.status == HealthStatus::Starting && now.since(started_at) < config.start_period;
    match in_start_period {
        true => config.start_interval,
        false => config.interval,
    }
}

/// Converts a probe's output to text for the health log, truncated to `MAX_OUTPUT_BYTES`.
pub(crate) fn truncate_output(bytes: &[u8]) -> String {
    let head = &bytes[..bytes.len().min(MAX_OUTPUT_BYTES)];
    let mut text = String::from_utf8_lossy(head).into_owned();
    if bytes.len() > MAX_OUTPUT_BYTES {
        text.push_str("...");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn test_config(start_period: u64, retries: u32) -> ProbeConfig {
        probe_config(&Healthcheck {
            test: vec!["CMD-SHELL".into(), "true".into()],
            start_period: Some(Duration::from_secs(start_period)),
            retries: Some(retries),
            ..Healthcheck::default()
        })
        .unwrap()
    }

    fn probe(at: i64, exit_code: i32) -> Probe {
        Probe {
            start: Time::from_secs(at),
            end: Time::from_secs(at),
            exit_code,
            output: String::new(),
        }
    }

    /// Applies probes given as (seconds since start, exit code). Returns the status and failing streak after
    /// each.
    fn run_probes(config: &ProbeConfig, probes: &[(i64, i32)]) -> Vec<(HealthStatus, u32)> {
        let mut health = starting();
        let mut results = Vec::new();
        for (at, code) in probes {
            health = apply_probe(&health, probe(*at, *code), Time::EPOCH, config);
            results.push((health.status, health.failing_streak));
        }
        assert!(health.log.len() <= MAX_LOG_ENTRIES);
        results
    }

    #[test]
    fn consecutive_failures_make_unhealthy_and_success_resets() {
        use HealthStatus::{Healthy, Starting, Unhealthy};
        assert_eq!(
            run_probes(
                &test_config(0, 2),
                &[(1, 1), (2, -1), (3, 0), (4, 1), (5, 1), (6, 0)]
            ),
            [
                (Starting, 1),
                (Unhealthy, 2),
                (Healthy, 0),
                (Healthy, 1),
                (Unhealthy, 2),
                (Healthy, 0)
            ]
        );
    }

    #[test]
    fn failures_in_the_start_period_do_not_count_before_a_success() {
        use HealthStatus::{Healthy, Starting, Unhealthy};
        assert_eq!(
            run_probes(&test_config(10, 1), &[(1, 1), (2, 1), (11, 1)]),
            [(Starting, 0), (Starting, 0), (Unhealthy, 1)]
        );
        assert_eq!(
            run_probes(&test_config(10, 1), &[(1, 0), (2, 1)]),
            [(Healthy, 0), (Unhealthy, 1)]
        );
    }

    #[test]
    fn log_keeps_last_five_probes() {
        let config = test_config(0, 3);
        let health = (0..9).fold(starting(), |health, at| {
            apply_probe(&health, probe(at, 0), Time::EPOCH, &config)
        });
        let start_times: Vec<i64> = health.log.iter().map(|probe| probe.start.secs()).collect();
        assert_eq!(start_times, [4, 5, 6, 7, 8]);
    }

    #[test]
    fn start_period_uses_start_interval() {
        let config = test_config(10, 3);
        let at = |secs| {
            next_probe_delay(&starting(), Time::EPOCH, Time::from_secs(secs), &config).as_secs()
        };
        assert_eq!((at(0), at(9), at(10)), (5, 5, 30));
        let mut healthy = starting();
        healthy.status = HealthStatus::Healthy;
        assert_eq!(
            next_probe_delay(&healthy, Time::EPOCH, Time::EPOCH, &config).as_secs(),
            30
        );
    }

    #[test]
    fn output_is_truncated() {
        assert_eq!(truncate_output(b"ok"), "ok");
        assert_eq!(truncate_output(&[b'x'; 9000]).len(), MAX_OUTPUT_BYTES + 3);
        assert_eq!(truncate_output(&[0xff]), "\u{fffd}");
    }
}
