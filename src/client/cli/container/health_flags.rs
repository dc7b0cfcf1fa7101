//! The health check flags shared by containers and services.

use std::time::Duration;

use clap::Args;
use orc_base::{Context, Error, Result, units};
use orc_host::image::Healthcheck;

/// Healthcheck flags.
#[derive(Debug, Default, Clone, Args)]
pub(crate) struct HealthFlags {
    /// Health check command
    #[arg(long, value_name = "COMMAND", help_heading = "Health")]
    health_cmd: Option<String>,
    /// Interval between health checks
    #[arg(long, value_name = "DURATION", help_heading = "Health")]
    health_interval: Option<String>,
    /// Timeout of a health check
    #[arg(long, value_name = "DURATION", help_heading = "Health")]
    health_timeout: Option<String>,
    /// Consecutive failures needed to report unhealthy
    #[arg(long, value_name = "NUMBER", help_heading = "Health")]
    health_retries: Option<u32>,
    /// Initial period during which failed checks are not counted
    #[arg(long, value_name = "DURATION", help_heading = "Health")]
    health_start_period: Option<String>,
    /// Interval between health checks during the start period
    #[arg(long, value_name = "DURATION", help_heading = "Health")]
    health_start_interval: Option<String>,
    /// Disable health checks, including the image's HEALTHCHECK
    #[arg(long, help_heading = "Health")]
    no_healthcheck: bool,
}

impl HealthFlags {
    /// Returns `None` if no flag was given.
    pub(crate) fn healthcheck(&self) -> Result<Option<Healthcheck>> {
        let duration = |flag: &str, text: &Option<String>| -> Result<Option<Duration>> {
            text.as_deref()
                .map(|text| units::parse_duration(text).context(|| format!("`--health-{flag}`")))
                .transpose()
        };
        let check = Healthcheck {
            test: match &self.health_cmd {
                Some(line) => vec!["CMD-SHELL".into(), line.clone()],
                None => Vec::new(),
            },
            interval: duration("interval", &self.health_interval)?,
            timeout: duration("timeout", &self.health_timeout)?,
            start_period: duration("start-period", &self.health_start_period)?,
            start_interval: duration("start-interval", &self.health_start_interval)?,
            retries: self.health_retries,
        };
        let customized = check != Healthcheck::default();
        match (self.no_healthcheck, customized) {
            (true, true) => Err(Error::invalid(
                "`--no-healthcheck` conflicts with the `--health-*` options",
            )),
            (true, false) => Ok(Some(Healthcheck {
                test: vec!["NONE".into()],
                ..Healthcheck::default()
            })),
            (false, true) => Ok(Some(check)),
            (false, false) => Ok(None),
        }
    }
}
