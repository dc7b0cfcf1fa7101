//! The flags shared by `logs` and `compose logs`.

use clap::Args;
use orc_base::{Result, Time};
use orc_host::stream::LogOptions;
use orc_host::telemetry::LogQuery;
use orc_notation::flags::time;

/// Flags that select log lines.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct LogFlags {
    /// Follow log output
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Show logs since a timestamp or a relative time, such as 10m
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Show logs until a timestamp or a relative time
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Number of lines to show from the end of the logs
    #[arg(
        short = 'n',
        long,
        value_name = "NUMBER",
        default_value = "all",
        allow_hyphen_values = true
    )]
    tail: String,
    /// Show timestamps
    #[arg(short, long)]
    pub(crate) timestamps: bool,
}

impl LogFlags {
    pub(crate) fn options(&self, now: Time) -> Result<LogOptions> {
        Ok(LogOptions {
            follow: self.follow,
            tail: time::tail(&self.tail)?,
            since: time::parse_optional(self.since.as_deref(), now)?,
            until: time::parse_optional(self.until.as_deref(), now)?,
            only: None,
            attach: None,
        })
    }

    /// Converts the flags to a search across containers.
    pub(crate) fn query(&self, now: Time) -> Result<LogQuery> {
        let LogOptions {
            follow,
            tail,
            since,
            until,
            only: _,
            attach: _,
        } = self.options(now)?;
        Ok(LogQuery {
            follow,
            tail,
            since,
            until,
            ..LogQuery::default()
        })
    }
}
