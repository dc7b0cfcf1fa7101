//! Explains the state of a container: its exit code, its last failed probe and its last log lines.
//!
//! Only lines from the last run are shown, because earlier ones would describe a different failure. In a
//! crash loop, the lines before the last crash are shown instead.

use std::fmt;
use std::time::Duration;

use futures_util::StreamExt;
use orc_base::Time;
use orc_host::Host;
use orc_host::container::{Container, HealthStatus, State};
use orc_host::stream::LogOptions;
use serde::Serialize;

/// The number of log lines shown.
const LOG_TAIL_LINES: usize = 10;
/// The maximum length of a shown line, in characters.
const MAX_LINE_CHARS: usize = 300;
/// The time limit for reading the log.
const LOG_TIMEOUT: Duration = Duration::from_secs(2);
/// A process's first output can be up to this much older than its recorded start time.
const START_TIME_SLACK_NANOS: i64 = 1_000_000_000;

/// Why a container is in its state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Diagnosis {
    pub container: String,
    /// A phrase that follows the container's name: `exited with code 3`.
    pub status: String,
    /// Whether it is running and healthy, or has completed.
    pub ok: bool,
    /// Whether it needs attention, unlike one that is starting or was stopped.
    pub failed: bool,
    /// Whether it is running, but keeps crashing.
    pub is_crash_loop: bool,
    /// The output of the last health check, if that failed.
    pub probe: Option<String>,
    /// The last log lines of the last run.
    pub log: Vec<String>,
}

impl Diagnosis {
    /// The log is left empty if it cannot be read in time.
    pub async fn collect(host: &dyn Host, container: &Container) -> Self {
        let since = last_start_time(&container.state).map(with_slack);
        let log = match since {
            Some(_) => last_lines(host, container, since, None).await,
            None => Vec::new(),
        };
        Self {
            log,
            ..Self::without_log(container)
        }
    }

    /// Like [`Self::collect`], but also judges the container by its earlier runs.
    pub async fn examine(host: &dyn Host, container: &Container, now: Time) -> Self {
        let mut diagnosis = Self::collect(host, container)
            .await
            .with_restarts(container, now);
        if diagnosis.is_crash_loop {
            let crashed =
                last_lines(host, container, None, last_start_time(&container.state)).await;
            // Each run of a Swarm task has a container of its own.
            if !crashed.is_empty() {
                diagnosis.log = crashed;
            }
        }
        diagnosis
    }

    /// Adds the container's restarts, and fails it if they are a crash loop.
    pub fn with_restarts(mut self, container: &Container, now: Time) -> Self {
        match (&container.state, container.details.restarts) {
            (State::Running { started_at, .. }, Some(restarts))
                if restarts.is_crash_loop(now.since(*started_at)) =>
            {
                self.status = format!("is in a crash loop ({restarts})");
                (self.ok, self.failed, self.is_crash_loop) = (false, true, true);
            }
            (state, Some(restarts)) if state.is_active() => {
                self.status += &format!(" ({restarts})");
            }
            _ => {}
        }
        self
    }

    /// A diagnosis from the container's state alone.
    pub fn without_log(container: &Container) -> Self {
        let health = container
            .health
            .as_ref()
            .filter(|_| container.state.is_running());
        let probe = health
            .and_then(|health| health.log.last())
            .filter(|probe| probe.exit_code != 0);
        let (ok, status) = match &container.state {
            State::Created { exit } => match exit.as_ref().and_then(|exit| exit.error.as_ref()) {
                Some(error) => (false, format!("cannot start: {error}")),
                None if container.details.next_run.is_some() => {
                    (true, "waits for its first scheduled run".to_owned())
                }
                None => (false, "has not started".to_owned()),
            },
            State::Exited { exit } | State::Restarting { exit } => {
                let restarts = matches!(container.state, State::Restarting { .. });
                let cause = if exit.oom_killed {
                    " (out of memory)".to_owned()
                } else {
                    exit.error
                        .iter()
                        .flat_map(|error| [" (", error, ")"])
                        .collect()
                };
                let next = if restarts { " and is restarting" } else { "" };
                (
                    exit.code == 0 && !restarts,
                    format!("exited with code {}{cause}{next}", exit.code),
                )
            }
            State::Running { .. } => match health.map(|health| health.status) {
                Some(status) => (
                    status == HealthStatus::Healthy,
                    format!("is {}", status.as_str()),
                ),
                None => (true, "is running".to_owned()),
            },
            state => (false, format!("is {}", state.as_str())),
        };
        Self {
            container: container.name.clone(),
            status,
            ok,
            failed: has_failed(container),
            is_crash_loop: false,
            probe: probe.map(|probe| probe_summary(&probe.output, probe.exit_code)),
            log: Vec::new(),
        }
    }

    /// The status with the probe's output, or else with the last log line.
    pub fn summary(&self) -> String {
        match (&self.probe, self.log.last()) {
            (Some(probe), _) => format!("{}: last probe: {probe}", self.status),
            (None, Some(line)) => format!("{}: last log line: {line}", self.status),
            (None, None) => self.status.clone(),
        }
    }

    /// The text after the status: the probe output on the same line, and the log below.
    pub(crate) fn details(&self) -> String {
        let mut text: String = self
            .probe
            .iter()
            .flat_map(|probe| [": last probe: ", probe])
            .collect();
        if !self.log.is_empty() {
            text += &format!(
                "\nlast log lines of {}:\n| {}",
                self.container,
                self.log.join("\n| ")
            );
        }
        text
    }
}

impl fmt::Display for Diagnosis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}{}", self.container, self.status, self.details())
    }
}

fn has_failed(container: &Container) -> bool {
    /// Success, and the signals that stop a container: SIGINT, SIGKILL and SIGTERM.
    const EXPECTED_EXIT_CODES: [i32; 4] = [0, 130, 137, 143];
    match &container.state {
        State::Created { exit } => exit.is_some(),
        State::Restarting { .. } => true,
        State::Exited { exit } => {
            exit.oom_killed || exit.error.is_some() || !EXPECTED_EXIT_CODES.contains(&exit.code)
        }
        _ => container
            .health
            .as_ref()
            .is_some_and(|health| health.status == HealthStatus::Unhealthy),
    }
}

/// The first line of a probe's output, or the last of a Python traceback, or else the exit code.
pub(crate) fn probe_summary(output: &str, exit_code: i32) -> String {
    let mut lines = output
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty());
    let line = if output.starts_with("Traceback ") {
        lines.next_back()
    } else {
        lines.next()
    };
    line.map_or_else(
        || format!("exit code {exit_code}"),
        |line| truncate_line(line.as_bytes()),
    )
}

async fn last_lines(
    host: &dyn Host,
    container: &Container,
    since: Option<Time>,
    until: Option<Time>,
) -> Vec<String> {
    let options = LogOptions {
        tail: Some(LOG_TAIL_LINES),
        since,
        until,
        ..LogOptions::default()
    };
    let read = async {
        let Ok(lines) = host.logs(&container.id, &options).await else {
            return Vec::new();
        };
        lines
            .take(LOG_TAIL_LINES)
            .filter_map(|line| async move { Some(truncate_line(&line.ok()?.bytes)) })
            .collect::<Vec<String>>()
            .await
    };
    tokio::time::timeout(LOG_TIMEOUT, read)
        .await
        .unwrap_or_default()
}

/// When the last run started. `None` if the container never ran.
fn last_start_time(state: &State) -> Option<Time> {
    match state {
        State::Running { started_at, .. } | State::Paused { started_at, .. } => Some(*started_at),
        state => state.exit()?.started_at,
    }
}

fn with_slack(time: Time) -> Time {
    Time::from_nanos(time.nanos().saturating_sub(START_TIME_SLACK_NANOS))
}

/// Trims the line terminator and truncates the line to `MAX_LINE_CHARS`.
pub(crate) fn truncate_line(line: &[u8]) -> String {
    let text = String::from_utf8_lossy(line);
    let text = text.trim_end();
    match text.char_indices().nth(MAX_LINE_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_bounded() {
        assert_eq!(truncate_line(b"no disk left\r\n"), "no disk left");
        assert_eq!(
            truncate_line(&[b'x'; 9000]).chars().count(),
            MAX_LINE_CHARS + 1
        );
        assert_eq!(
            truncate_line("ü".repeat(MAX_LINE_CHARS).as_bytes())
                .chars()
                .count(),
            MAX_LINE_CHARS
        );
    }
}
