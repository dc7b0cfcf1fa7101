//! `x-orc-schedule` of a service.

use serde::Deserialize;

/// When a service runs.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(untagged)]
pub enum ScheduleSettings {
    /// A cron expression in UTC.
    Short(String),
    /// A mapping.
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
