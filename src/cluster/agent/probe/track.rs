//! When to look at a container, and what follows from what was seen. Pure.
//!
//! ```text
//! startup ──succeeds──▶ liveness, readiness: each in its period, counted against its thresholds
//!    └──fails too often──▶ the container is ended          (as liveness does)
//! ```
//!
//! Until a container is ready for the first time it is looked at more often than its period says, soon after
//! its start and then less and less, so that nobody waits ten seconds for what took one. Such a look can
//! only succeed: a failure counts only where the period has its turn.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, Probe};
use orc_base::Time;

/// The first pause between two looks that do not count.
const SOON: Duration = Duration::from_millis(20);

/// What a probe is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// Whether it has started; the others wait for that.
    Startup,
    /// Whether it lives; it is ended when not.
    Liveness,
    /// Whether it can serve.
    Readiness,
}

impl Purpose {
    /// All of them, in the order in which they count.
    pub(crate) const ALL: [Self; 3] = [Self::Startup, Self::Liveness, Self::Readiness];

    /// As in `Liveness probe failed`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Startup => "Startup",
            Self::Liveness => "Liveness",
            Self::Readiness => "Readiness",
        }
    }

    /// The probe of a container for this purpose.
    pub(crate) fn of(self, container: &Container) -> Option<&Probe> {
        match self {
            Self::Startup => container.startup_probe.as_ref(),
            Self::Liveness => container.liveness_probe.as_ref(),
            Self::Readiness => container.readiness_probe.as_ref(),
        }
    }
}

/// What the probes of one container found.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Probes {
    /// It has started.
    pub(crate) started: bool,
    /// It can serve.
    pub(crate) ready: bool,
    /// The probe by which it has to end.
    pub(crate) failed: Option<Purpose>,
    tracks: [Track; 3],
}

/// One probe.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Track {
    /// The next look.
    next: Time,
    /// The next look that counts.
    counts: Time,
    /// The pause after a look that does not count.
    pause: Duration,
    successes: i32,
    failures: i32,
}

impl Probes {
    /// Of a container that runs `since` then. `before` is what the cluster knows of this very container:
    /// whether it had started and was ready.
    pub(crate) fn begin(
        container: &Container,
        since: Time,
        before: Option<(bool, bool)>,
        now: Time,
    ) -> Self {
        let track = |purpose: Purpose| {
            let delay = purpose.of(container).and_then(|p| p.initial_delay_seconds);
            let first = since.min(now).plus(seconds(delay, 0)).max(now);
            Track {
                next: first,
                counts: first,
                pause: SOON,
                successes: 0,
                failures: 0,
            }
        };
        let (started, ready) = before.unwrap_or((
            container.startup_probe.is_none(),
            container.startup_probe.is_none() && container.readiness_probe.is_none(),
        ));
        Self {
            started,
            ready: ready && started,
            failed: None,
            tracks: Purpose::ALL.map(track),
        }
    }

    /// When to look for this purpose; never if there is nothing to find out.
    pub(crate) fn next(&self, purpose: Purpose, container: &Container) -> Option<Time> {
        purpose.of(container)?;
        let wanted = match purpose {
            Purpose::Startup => !self.started,
            Purpose::Liveness | Purpose::Readiness => self.started,
        };
        (wanted && self.failed.is_none()).then_some(self.track(purpose).next)
    }

    /// Takes in what a look that began at `asked` found. Whether it counted as a failure.
    pub(crate) fn learn(
        &mut self,
        purpose: Purpose,
        container: &Container,
        well: bool,
        asked: Time,
        now: Time,
    ) -> bool {
        let Some(probe) = purpose.of(container) else {
            return false;
        };
        let waiting = match purpose {
            Purpose::Startup => true,
            Purpose::Liveness => false,
            Purpose::Readiness => !self.ready,
        };
        let track = &mut self.tracks[purpose as usize];
        let failed = track.learn(well, waiting, seconds(probe.period_seconds, 10), asked, now);
        let enough = |count: i32, threshold: Option<i32>, usual| {
            count >= threshold.filter(|least| *least > 0).unwrap_or(usual)
        };
        let successes = enough(track.successes, probe.success_threshold, 1);
        let failures = enough(track.failures, probe.failure_threshold, 3);
        match purpose {
            Purpose::Startup if successes => self.start(container, now),
            Purpose::Startup | Purpose::Liveness if failures => self.failed = Some(purpose),
            Purpose::Readiness if successes => self.ready = true,
            Purpose::Readiness if failures => self.ready = false,
            _ => {}
        }
        failed
    }

    /// It has started: now the other probes count.
    fn start(&mut self, container: &Container, now: Time) {
        self.started = true;
        self.ready = container.readiness_probe.is_none();
        for track in &mut self.tracks {
            track.next = track.next.max(now);
            track.counts = track.counts.max(now);
        }
    }

    fn track(&self, purpose: Purpose) -> &Track {
        &self.tracks[purpose as usize]
    }
}

impl Track {
    fn learn(
        &mut self,
        well: bool,
        waiting: bool,
        period: Duration,
        asked: Time,
        now: Time,
    ) -> bool {
        let counted = asked >= self.counts;
        if counted {
            self.counts = self.counts.plus(period).max(now);
        }
        if well {
            self.successes += 1;
            self.failures = 0;
        } else {
            self.successes = 0;
            self.failures += i32::from(counted);
        }
        self.next = match waiting {
            true => now.plus(self.pause).min(self.counts),
            false => self.counts,
        };
        self.pause = (self.pause * 2).min(period);
        counted && !well
    }
}

/// Seconds of a probe.
pub(crate) fn seconds(given: Option<i32>, usual: u64) -> Duration {
    match given.map(u64::try_from) {
        Some(Ok(seconds @ 1..)) => Duration::from_secs(seconds),
        _ => Duration::from_secs(usual),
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

    /// Lives through some seconds; the container answers from `up` until `down` milliseconds. One line a look
    /// that changed something.
    fn live(container: &Container, up: i64, down: i64, end: i64) -> String {
        let mut probes = Probes::begin(container, Time::EPOCH, None, Time::EPOCH);
        let mut told = String::new();
        loop {
            let next = Purpose::ALL
                .into_iter()
                .filter_map(|purpose| Some((probes.next(purpose, container)?, purpose)))
                .min();
            let Some((at, purpose)) = next else { break };
            let millis = at.nanos() / 1_000_000;
            if millis > end {
                break;
            }
            let before = (probes.started, probes.ready, probes.failed);
            probes.learn(purpose, container, (up..down).contains(&millis), at, at);
            let after = (probes.started, probes.ready, probes.failed);
            if before != after {
                let name = purpose.name();
                let _ = write!(told, "{millis} {name} {after:?}; ");
            }
        }
        told
    }

    #[test]
    fn what_is_up_soon_is_ready_soon() {
        let container = Container {
            readiness_probe: Some(probe(10, 3)),
            ..Container::default()
        };
        assert_eq!(
            live(&container, 100, 35_000, 90_000),
            "140 Readiness (true, true, None); 60000 Readiness (true, false, None); "
        );
    }

    #[test]
    fn who_does_not_start_in_time_has_to_end() {
        let container = Container {
            startup_probe: Some(probe(1, 5)),
            liveness_probe: Some(probe(2, 2)),
            ..Container::default()
        };
        // Failures between the periods do not count.
        assert_eq!(
            live(&container, 60_000, 60_000, 90_000),
            "4000 Startup (false, false, Some(Startup)); "
        );
        assert_eq!(
            live(&container, 3000, 10_500, 90_000),
            "3000 Startup (true, true, None); 13000 Liveness (true, true, Some(Liveness)); "
        );
    }
}
