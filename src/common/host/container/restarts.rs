//! Decides whether a running container is in a crash loop. Hosts, Swarm tasks and pods share this decision,
//! so it uses only what a pod's status has: the number of restarts, and the previous run.

use std::fmt;
use std::time::Duration;

use orc_base::units::format_duration;
use serde::{Deserialize, Serialize};

const MIN_RESTARTS: u32 = 3;
/// A crash after a run of this length is not part of a loop.
const STABLE_RUN: Duration = Duration::from_secs(3600);
/// The same for exit code 0, with which workers recycle themselves on purpose.
const STABLE_SUCCESSFUL_RUN: Duration = Duration::from_secs(60);
/// Added to the previous run, which may have taken no time at all.
const MARGIN: Duration = Duration::from_secs(5);
const MAX_COUNTED_RESTARTS: u32 = 10;

/// A container's automatic restarts, and the run that ended before the last one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restarts {
    pub count: u32,
    pub exit_code: i32,
    pub oom_killed: bool,
    pub run_time: Duration,
}

impl Restarts {
    /// Whether a container that has been running for `uptime` is likely to crash again.
    ///
    /// It must outlast its previous run once for each restart. A service that only waited for its database
    /// is thus trusted within seconds, whereas one that crashes at irregular intervals stays one problem.
    pub fn is_crash_loop(&self, uptime: Duration) -> bool {
        let stable = if self.exit_code == 0 && !self.oom_killed {
            STABLE_SUCCESSFUL_RUN
        } else {
            STABLE_RUN
        };
        self.count >= MIN_RESTARTS
            && self.run_time < stable
            && uptime < stable.min((self.run_time + MARGIN) * self.count.min(MAX_COUNTED_RESTARTS))
    }
}

/// For example, `5 restarts, last exit code 1 after 12s`.
impl fmt::Display for Restarts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (count, code) = (self.count, self.exit_code);
        let plural = if count == 1 { "" } else { "s" };
        let cause = if self.oom_killed {
            " (out of memory)"
        } else {
            ""
        };
        let run_time = format_duration(Duration::from_secs(self.run_time.as_secs()));
        write!(
            f,
            "{count} restart{plural}, last exit code {code}{cause} after {run_time}"
        )
    }
}

#[test]
fn a_crash_loop_lasts_until_a_run_is_stable() {
    for (case, count, exit_code, run_time, uptime, expected) in [
        ("fast", 3, 1, 0, 0, true),
        ("slow", 5, 1, 12, 12, true),
        ("very slow", 3, 137, 1800, 1800, true),
        ("irregular", 40, 1, 10, 120, true),
        ("not a server", 3, 0, 12, 1, true),
        ("two crashes", 2, 1, 12, 1, false),
        ("waited for its database", 5, 1, 0, 25, false),
        ("recovered", u32::MAX, 1, 12, 170, false),
        ("stable for an hour", 9, 1, 1800, 3600, false),
        ("daily", 30, 1, 86_400, 1, false),
        ("recycles itself", 30, 0, 300, 1, false),
    ] {
        let restarts = Restarts {
            count,
            exit_code,
            oom_killed: false,
            run_time: Duration::from_secs(run_time),
        };
        assert_eq!(
            restarts.is_crash_loop(Duration::from_secs(uptime)),
            expected,
            "{case}"
        );
    }
}
