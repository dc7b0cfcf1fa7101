//! Ends a wait for a container that keeps crashing, which its restart policy would prolong forever.

use std::time::Duration;

use orc_base::units::format_duration;
use orc_host::container::{Container, State};
use tokio::time::Instant;

use crate::plan::WaitCondition;

/// A container may crash until its database is up.
const CRASH_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct CrashTimer {
    is_enabled: bool,
    /// When the container was first seen down, and its restarts until then.
    first: Option<(Instant, u32)>,
}

impl CrashTimer {
    /// The user's timeout replaces this one, and a job may retry for as long as its policy allows.
    pub(crate) fn new(condition: WaitCondition, timeout: Option<Duration>) -> Self {
        Self {
            is_enabled: timeout.is_none() && condition != WaitCondition::Completed,
            first: None,
        }
    }

    /// Returns the reason to give up, if the container is down and has run twice since it first was.
    pub(crate) fn check(&mut self, container: &Container) -> Option<String> {
        let is_down = matches!(container.state, State::Restarting { .. });
        // A task's engine does not count the restarts of its node agent.
        let by_agent = container.details.restarts.map_or(0, |known| known.count);
        let restarts = container.restart_count.max(by_agent);
        (is_down && self.has_expired(restarts, Instant::now())).then(|| {
            let (name, time) = (&container.name, format_duration(CRASH_TIMEOUT));
            format!("{name} has kept crashing for {time}")
        })
    }

    fn has_expired(&mut self, restarts: u32, now: Instant) -> bool {
        let (since, earlier) = *self.first.get_or_insert((now, restarts));
        self.is_enabled && restarts > earlier + 1 && now - since >= CRASH_TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            let mut timer = CrashTimer::new(condition, timeout);
            let start = Instant::now();
            assert!(!timer.has_expired(7, start));
            let later = start + Duration::from_secs(seconds);
            assert_eq!(timer.has_expired(restarts, later), expected, "{seconds}s");
        }
    }
}
