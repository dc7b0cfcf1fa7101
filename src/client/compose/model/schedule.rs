//! The `x-orc-schedule` extension, which runs a service on a cron schedule.

use serde::Deserialize;

/// The schedule of a service, in short or long syntax.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(untagged)]
pub enum ScheduleSettings {
    /// A cron expression in UTC.
    Short(String),
    /// A cron expression with an optional time zone.
    Long {
        /// A cron expression.
        cron: String,
        /// An IANA name; UTC by default.
        timezone: Option<String>,
    },
}

impl ScheduleSettings {
    /// The cron expression and the time zone.
    pub fn parts(&self) -> (&str, Option<&str>) {
        match self {
            Self::Short(cron) => (cron, None),
            Self::Long { cron, timezone } => (cron, timezone.as_deref()),
        }
    }

    /// The value of [`SCHEDULE_LABEL`](orc_host::container::SCHEDULE_LABEL).
    pub fn label(&self) -> String {
        match self.parts() {
            (cron, Some(zone)) => format!("CRON_TZ={zone} {cron}"),
            (cron, None) => cron.to_owned(),
        }
    }
}
