//! Stored policies with the outcome of their backups, and when the next one is due.

use std::time::Duration;

use orc_base::Time;
use orc_base::format::Format;
use orc_base::schedule::Schedule;
use orc_host::backup::{Policy, PolicyStatus};
use orc_records::Stored;
use serde::{Deserialize, Serialize};

/// Services have just been started then, so a hook may fail at first.
const FIRST_DELAY: Duration = Duration::from_secs(5);
const FIRST_RETRY_DELAY: Duration = Duration::from_mins(1);
/// After a backup failed or was interrupted, unless the schedule is due sooner.
const RETRY_DELAY: Duration = Duration::from_mins(15);
/// A backup is overdue when it is late by one period of its schedule, within these bounds.
const GRACE: (Duration, Duration) = (Duration::from_mins(1), Duration::from_hours(6));

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) policy: Policy,
    /// The manager whose disk has the repository. Without one, the leader makes a cluster's backups.
    pub(crate) node: Option<String>,
    /// When the schedule was set.
    pub(crate) since: Time,
    /// The start of the last backup, and of the last successful one.
    pub(crate) attempted: Option<Time>,
    pub(crate) succeeded: Option<Time>,
    pub(crate) error: Option<String>,
    /// The repository had backups already, so the first one waits for the schedule: the user may be about to restore.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) continues: bool,
    /// What the last successful one lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) missing: Vec<String>,
}

impl Stored for Record {
    const FORMAT: Format = Format {
        name: "backup policy",
        version: 1,
    };
    const PREFIX: &str = "backup";
    const DIRECTORY: &str = "backups";
    const LABEL: &str = "orc.dev/backup-policy";
    const KEY: &str = "policy.json";

    fn subject(&self) -> String {
        self.policy.scope.subject()
    }
}

impl Record {
    fn schedule(&self) -> Option<Schedule> {
        self.policy.schedule.as_ref()?.parse().ok()
    }

    /// Runs that were missed are caught up with a single one.
    pub(crate) fn next(&self, now: Time) -> Option<Time> {
        let schedule = self.schedule()?;
        let last = schedule.origin(self.attempted.unwrap_or(self.since), now);
        let delay = match self.attempted {
            None => (!self.continues || self.succeeded.is_some()).then_some(FIRST_DELAY),
            attempted if attempted == self.succeeded => None,
            _ if self.succeeded.is_none() && last.since(self.since) < RETRY_DELAY => {
                Some(FIRST_RETRY_DELAY)
            }
            _ => Some(RETRY_DELAY),
        };
        let retry = delay.map(|delay| last.plus(delay));
        schedule.next(last).into_iter().chain(retry).min()
    }

    fn overdue_at(&self) -> Option<Time> {
        let schedule = self.schedule()?;
        let due = schedule.next(self.succeeded.unwrap_or(self.since).max(self.since))?;
        Some(due.plus(schedule.next(due)?.since(due).clamp(GRACE.0, GRACE.1)))
    }

    pub(crate) fn status(&self, now: Time) -> PolicyStatus {
        PolicyStatus {
            subject: self.policy.scope.subject(),
            cluster: self.policy.scope.is_on_cluster(),
            repository: self.policy.repository.location.to_string(),
            schedule: self.policy.schedule.clone(),
            next: self.next(now),
            last_success: self.succeeded,
            error: self.error.clone(),
            missing: self.missing.clone(),
            is_overdue: self.overdue_at().is_some_and(|time| now > time),
            ..PolicyStatus::default()
        }
    }
}
