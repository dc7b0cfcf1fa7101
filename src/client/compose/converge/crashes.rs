//! Ends a wait for a container that keeps crashing, which its restart policy would prolong forever.

use std::collections::BTreeMap;
use std::time::Duration;

use orc_base::units::format_duration;
use orc_host::container::{Container, State};
use tokio::time::Instant;

use crate::plan::WaitCondition;

pub(crate) struct CrashTimer {
    /// `None` if it never expires.
    limit: Option<Duration>,
    /// By container name.
    series: BTreeMap<String, Series>,
}

/// The crashes of a container since it last got much further than before.
struct Series {
    /// When it was first seen down, and its restarts until then.
    first: (Instant, u32),
    last_down: Instant,
    longest_run: Duration,
}

impl CrashTimer {
    /// The user's timeout replaces `limit`, and a job may retry for as long as its policy allows.
    pub(crate) fn new(
        condition: WaitCondition,
        timeout: Option<Duration>,
        limit: Duration,
    ) -> Self {
        Self {
            limit: (timeout.is_none() && condition != WaitCondition::Completed).then_some(limit),
            series: BTreeMap::new(),
        }
    }

    /// Returns the reason to give up, if the container is down and has run twice since it first was.
    pub(crate) fn check(&mut self, container: &Container) -> Option<String> {
        let is_down = matches!(container.state, State::Restarting { .. });
        // A task's engine does not count the restarts of its node agent.
        let by_agent = container.details.restarts.map_or(0, |known| known.count);
        let (name, restarts) = (&container.name, container.restart_count.max(by_agent));
        let time = format_duration(self.limit?);
        (is_down && self.has_expired(name, restarts, Instant::now()))
            .then(|| format!("{name} has kept crashing for {time}"))
    }

    fn has_expired(&mut self, name: &str, restarts: u32, now: Instant) -> bool {
        let Some(limit) = self.limit else {
            return false;
        };
        let series = self.series.entry(name.to_owned()).or_insert(Series {
            first: (now, restarts),
            last_down: now,
            longest_run: Duration::ZERO,
        });
        let run = now - std::mem::replace(&mut series.last_down, now);
        // Runs of the same length are still a loop, however long they are.
        if run >= limit.max(2 * series.longest_run) {
            series.first = (now, restarts);
        }
        series.longest_run = series.longest_run.max(run);
        let (since, earlier) = series.first;
        restarts > earlier + 1 && now - since >= limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(60);

    #[test]
    fn expires_after_the_timeout_and_another_run() {
        use WaitCondition::{Completed, Healthy, Ready};
        let hour = Some(Duration::from_secs(3600));
        for (condition, timeout, seconds, restarts, expected) in [
            (Ready, None, 60, 9, true),
            (Healthy, None, 60, 9, true),
            // Its second run was long.
            (Ready, None, 65, 8, false),
            (Ready, None, 59, 20, false),
            // It is still in the backoff of a crash from before the wait.
            (Ready, None, 300, 7, false),
            (Ready, hour, 60, 9, false),
            (Completed, None, 60, 9, false),
        ] {
            let mut timer = CrashTimer::new(condition, timeout, LIMIT);
            let at = |start, seconds| start + Duration::from_secs(seconds);
            let start = Instant::now();
            assert!(!timer.has_expired("a", 7, start));
            assert!(!timer.has_expired("a", 7, at(start, 30)));
            let has_expired = timer.has_expired("a", restarts, at(start, seconds));
            assert_eq!(has_expired, expected, "{seconds}s");
        }
    }

    #[test]
    fn a_much_longer_run_or_another_replica_starts_anew() {
        let (mut timer, start) = (
            CrashTimer::new(WaitCondition::Ready, None, LIMIT),
            Instant::now(),
        );
        for (name, second, restarts, expected) in [
            ("a", 0, 0, false),
            ("a", 1, 3, false),
            ("a", 71, 4, false),
            ("b", 72, 9, false),
            ("a", 141, 5, false),
            ("a", 211, 6, true),
        ] {
            let now = start + Duration::from_secs(second);
            assert_eq!(timer.has_expired(name, restarts, now), expected, "{second}");
        }
    }
}
