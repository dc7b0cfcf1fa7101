//! Schedules a container's probes and evaluates their results. No I/O.
//!
//! ```text
//! startup ──succeeds──▶ liveness, readiness: each at its period, counted against its thresholds
//!    └──reaches its failure threshold──▶ the container is stopped (as with liveness)
//! ```
//!
//! While a container is not started or not ready, extra probes run between the periodic ones, at doubling
//! intervals. So a container that is up after one second does not wait for a ten-second period. They end with
//! the first success, and their failures do not count.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, Probe};
use orc_base::Time;

/// The initial interval between extra probes.
const INITIAL_EXTRA_PROBE_DELAY: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ProbeKind {
    /// The other probes wait until this one has succeeded.
    Startup,
    /// The container is stopped if this one fails.
    Liveness,
    Readiness,
}

impl ProbeKind {
    /// In order of precedence.
    pub(crate) const ALL: [Self; 3] = [Self::Startup, Self::Liveness, Self::Readiness];

    /// As in `Liveness probe failed`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Startup => "Startup",
            Self::Liveness => "Liveness",
            Self::Readiness => "Readiness",
        }
    }

    /// The container's probe of this kind.
    pub(crate) fn probe(self, container: &Container) -> Option<&Probe> {
        match self {
            Self::Startup => container.startup_probe.as_ref(),
            Self::Liveness => container.liveness_probe.as_ref(),
            Self::Readiness => container.readiness_probe.as_ref(),
        }
    }
}

/// The probe state of one container.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ProbeState {
    pub(crate) started: bool,
    pub(crate) ready: bool,
    /// The probe whose failure requires the container to be stopped.
    pub(crate) failed: Option<ProbeKind>,
    schedules: [Schedule; 3],
}

/// The schedule and the counters of one probe.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Schedule {
    /// When to probe next.
    next: Time,
    /// When the next periodic probe is due, whose failure counts.
    next_counted: Time,
    /// The delay before the next extra probe.
    extra_delay: Duration,
    successes: i32,
    failures: i32,
}

impl ProbeState {
    /// For a container that started at `since`. `reported` is its `started` and `ready` from the pod status,
    /// if any.
    pub(crate) fn new(
        container: &Container,
        since: Time,
        reported: Option<(bool, bool)>,
        now: Time,
    ) -> Self {
        let schedule = |kind: ProbeKind| {
            let delay = kind.probe(container).and_then(|p| p.initial_delay_seconds);
            let first = since.min(now).plus(seconds(delay, 0)).max(now);
            Schedule {
                next: first,
                next_counted: first,
                extra_delay: INITIAL_EXTRA_PROBE_DELAY,
                successes: 0,
                failures: 0,
            }
        };
        let (started, ready) = reported.unwrap_or((
            container.startup_probe.is_none(),
            container.startup_probe.is_none() && container.readiness_probe.is_none(),
        ));
        Self {
            started,
            ready: ready && started,
            failed: None,
            schedules: ProbeKind::ALL.map(schedule),
        }
    }

    /// Docker runs the first health check after one interval, so a task's earlier failures do not count.
    pub(crate) fn delay_first_failure(&mut self, container: &Container) {
        let period = container
            .startup_probe
            .as_ref()
            .and_then(|probe| probe.period_seconds);
        let schedule = &mut self.schedules[ProbeKind::Startup as usize];
        schedule.next_counted = schedule.next_counted.plus(seconds(period, 10));
    }

    /// The kubelet probes on a ticker that is older than the container, so its first probe comes up to a period
    /// after the start. No earlier failure may therefore stop the container.
    pub(crate) fn spare_first_period(&mut self, container: &Container, since: Time) {
        for kind in [ProbeKind::Startup, ProbeKind::Liveness] {
            let period = kind.probe(container).and_then(|probe| probe.period_seconds);
            let schedule = &mut self.schedules[kind as usize];
            schedule.next_counted = schedule.next_counted.max(since.plus(seconds(period, 10)));
        }
    }

    /// When to run this probe next. `None` if it is undefined or does not currently apply.
    pub(crate) fn next(&self, kind: ProbeKind, container: &Container) -> Option<Time> {
        kind.probe(container)?;
        let applies = match kind {
            ProbeKind::Startup => !self.started && self.failed.is_none(),
            ProbeKind::Liveness => self.started && self.failed.is_none(),
            ProbeKind::Readiness => self.started,
        };
        applies.then_some(self.schedule(kind).next)
    }

    /// Records that a probe could not be run. It is tried again after a period, and the counters stay.
    pub(crate) fn skip(&mut self, kind: ProbeKind, container: &Container, now: Time) {
        let period = kind.probe(container).and_then(|probe| probe.period_seconds);
        let schedule = &mut self.schedules[kind as usize];
        schedule.next_counted = now.plus(seconds(period, 10));
        schedule.next = schedule.next_counted;
    }

    /// Records the result of a probe that began at `started_at`. Returns whether it counted as a failure.
    pub(crate) fn record(
        &mut self,
        kind: ProbeKind,
        container: &Container,
        success: bool,
        started_at: Time,
        now: Time,
    ) -> bool {
        let Some(probe) = kind.probe(container) else {
            return false;
        };
        let probes_early = match kind {
            ProbeKind::Startup => true,
            ProbeKind::Liveness => false,
            ProbeKind::Readiness => !self.ready && !success,
        };
        let schedule = &mut self.schedules[kind as usize];
        let failed = schedule.record(
            success,
            probes_early,
            seconds(probe.period_seconds, 10),
            started_at,
            now,
        );
        let reached = |count: i32, threshold: Option<i32>, default| {
            count >= threshold.filter(|value| *value > 0).unwrap_or(default)
        };
        let successes = reached(schedule.successes, probe.success_threshold, 1);
        let failures = reached(schedule.failures, probe.failure_threshold, 3);
        match kind {
            ProbeKind::Startup if successes => self.mark_started(container, now),
            ProbeKind::Startup | ProbeKind::Liveness if failures => self.failed = Some(kind),
            ProbeKind::Readiness if successes => self.ready = true,
            ProbeKind::Readiness if failures => self.ready = false,
            _ => {}
        }
        failed
    }

    /// Marks the container as started, which enables the other probes.
    fn mark_started(&mut self, container: &Container, now: Time) {
        self.started = true;
        self.ready = container.readiness_probe.is_none();
        for schedule in &mut self.schedules {
            schedule.next = schedule.next.max(now);
            schedule.next_counted = schedule.next_counted.max(now);
        }
    }

    fn schedule(&self, kind: ProbeKind) -> &Schedule {
        &self.schedules[kind as usize]
    }
}

impl Schedule {
    fn record(
        &mut self,
        success: bool,
        probes_early: bool,
        period: Duration,
        started_at: Time,
        now: Time,
    ) -> bool {
        let counted = started_at >= self.next_counted;
        if counted {
            self.next_counted = self.next_counted.plus(period).max(now);
        }
        if success {
            self.successes += 1;
            self.failures = 0;
        } else {
            self.successes = 0;
            self.failures += i32::from(counted);
        }
        self.next = match probes_early {
            true => now.plus(self.extra_delay).min(self.next_counted),
            false => self.next_counted,
        };
        self.extra_delay = (self.extra_delay * 2).min(period);
        counted && !success
    }
}

/// Converts a probe's seconds field. An unset or non-positive value yields the default.
pub(crate) fn seconds(value: Option<i32>, default: u64) -> Duration {
    match value.map(u64::try_from) {
        Some(Ok(seconds @ 1..)) => Duration::from_secs(seconds),
        _ => Duration::from_secs(default),
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use k8s_openapi::api::core::v1::TCPSocketAction;

    use super::*;

    fn probe(period: i32, failures: i32) -> Probe {
        Probe {
            tcp_socket: Some(TCPSocketAction::default()),
            period_seconds: Some(period),
            failure_threshold: Some(failures),
            ..Probe::default()
        }
    }

    /// Simulates probes until `end`, for a container that responds from `up` to `down` (all in milliseconds).
    /// Returns one entry per state change.
    fn simulate(container: &Container, up: i64, down: i64, end: i64) -> String {
        let mut probes = ProbeState::new(container, Time::EPOCH, None, Time::EPOCH);
        let mut log = String::new();
        loop {
            let next = ProbeKind::ALL
                .into_iter()
                .filter_map(|kind| Some((probes.next(kind, container)?, kind)))
                .min();
            let Some((at, kind)) = next else { break };
            let millis = at.nanos() / 1_000_000;
            if millis > end {
                break;
            }
            let before = (probes.started, probes.ready, probes.failed);
            probes.record(kind, container, (up..down).contains(&millis), at, at);
            let after = (probes.started, probes.ready, probes.failed);
            if before != after {
                let name = kind.name();
                let _ = write!(log, "{millis} {name} {after:?}; ");
            }
        }
        log
    }

    #[test]
    fn a_task_has_one_interval_for_each_retry() {
        let container = Container {
            startup_probe: Some(probe(5, 3)),
            ..Container::default()
        };
        let (mut probes, mut last) = (
            ProbeState::new(&container, Time::EPOCH, None, Time::EPOCH),
            Time::EPOCH,
        );
        probes.delay_first_failure(&container);
        while let Some(at) = probes.next(ProbeKind::Startup, &container) {
            probes.record(ProbeKind::Startup, &container, false, at, at);
            last = at;
        }
        assert_eq!(last.secs(), 15);
    }

    #[test]
    fn successes_count_once_per_period() {
        let container = Container {
            readiness_probe: Some(Probe {
                success_threshold: Some(3),
                ..probe(10, 3)
            }),
            ..Container::default()
        };
        assert_eq!(
            simulate(&container, 0, 90_000, 60_000),
            "20000 Readiness (true, true, None); "
        );
    }

    #[test]
    fn fast_container_is_ready_before_the_first_period() {
        let container = Container {
            readiness_probe: Some(probe(10, 3)),
            ..Container::default()
        };
        assert_eq!(
            simulate(&container, 100, 35_000, 90_000),
            "140 Readiness (true, true, None); 60000 Readiness (true, false, None); "
        );
    }

    #[test]
    fn startup_and_liveness_failures_stop_the_container() {
        let container = Container {
            startup_probe: Some(probe(1, 5)),
            liveness_probe: Some(probe(2, 2)),
            ..Container::default()
        };
        // Failures between the periods do not count.
        assert_eq!(
            simulate(&container, 60_000, 60_000, 90_000),
            "4000 Startup (false, false, Some(Startup)); "
        );
        assert_eq!(
            simulate(&container, 3000, 10_500, 90_000),
            "3000 Startup (true, true, None); 13000 Liveness (true, true, Some(Liveness)); "
        );
    }
}
