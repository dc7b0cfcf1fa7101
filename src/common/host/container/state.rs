//! Whether a container runs, how it has ended, and its health.

use orc_base::Time;
use serde::{Deserialize, Serialize};

use crate::container::restarts::Restarts;

/// Where a container is in its life. Only the engine moves it:
///
/// ```text
/// Created ──start──▶ Running ──exit──▶ Exited ──start──▶ Running
///                      │  ▲              │
///                 pause▼  │unpause       └─policy─▶ Restarting ──▶ Running
///                    Paused                            └──stop──▶ Exited
/// any ──remove──▶ Removing
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "status", rename_all = "lowercase")]
pub enum State {
    /// Never started, or its last start failed before the program ran.
    Created {
        /// Why the last start failed.
        #[serde(default)]
        exit: Option<Exit>,
    },
    /// Its program runs.
    Running {
        /// The first process, on the machine.
        pid: i32,
        /// Since when.
        started_at: Time,
    },
    /// Its processes are frozen.
    Paused {
        /// The first process, on the machine.
        pid: i32,
        /// Since when it runs.
        started_at: Time,
    },
    /// It ended, and the restart policy will start it again.
    Restarting {
        /// The last end.
        exit: Exit,
    },
    /// It ended.
    Exited {
        /// How.
        exit: Exit,
    },
    /// It is being removed.
    Removing,
}

impl State {
    /// Docker's word for it.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Created { .. } => "created",
            Self::Running { .. } => "running",
            Self::Paused { .. } => "paused",
            Self::Restarting { .. } => "restarting",
            Self::Exited { .. } => "exited",
            Self::Removing => "removing",
        }
    }

    /// Whether it has a process.
    pub fn is_running(&self) -> bool {
        self.pid().is_some()
    }

    /// Whether it is running, paused or restarting, which Docker reports as `Running`.
    pub fn is_active(&self) -> bool {
        self.is_running() || matches!(self, Self::Restarting { .. })
    }

    /// Its first process, on the machine.
    pub fn pid(&self) -> Option<i32> {
        match self {
            Self::Running { pid, .. } | Self::Paused { pid, .. } => Some(*pid),
            _ => None,
        }
    }

    /// How it last ended, when it does not run.
    pub fn exit(&self) -> Option<&Exit> {
        match self {
            Self::Restarting { exit } | Self::Exited { exit } => Some(exit),
            Self::Created { exit } => exit.as_ref(),
            _ => None,
        }
    }
}

/// The end of a container's program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exit {
    /// 0 to 255; 128 + the signal that killed it; 125 to 127 when it could not be started.
    pub code: i32,
    /// Why it could not be started, or what went wrong beside it.
    pub error: Option<String>,
    /// The kernel killed it for lack of memory.
    pub oom_killed: bool,
    /// When it began; `None` when it never did.
    pub started_at: Option<Time>,
    /// When it ended.
    pub finished_at: Time,
}

impl Exit {
    /// Describes restart number `count`, which this exit caused.
    pub fn to_restarts(&self, count: u32) -> Restarts {
        Restarts {
            count,
            exit_code: self.code,
            oom_killed: self.oom_killed,
            run_time: self
                .finished_at
                .since(self.started_at.unwrap_or(self.finished_at)),
        }
    }
}

/// What the health checks found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// The verdict.
    pub status: HealthStatus,
    /// How many probes have failed in a row.
    pub failing_streak: u32,
    /// The last five probes, oldest first.
    pub log: Vec<Probe>,
}

/// The verdict of health checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HealthStatus {
    /// No probe has succeeded yet, and not enough have failed.
    Starting,
    /// The last probe succeeded.
    Healthy,
    /// As many probes as `retries` have failed in a row.
    Unhealthy,
}

impl HealthStatus {
    /// Docker's word for it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Healthy => "healthy",
            Self::Unhealthy => "unhealthy",
        }
    }
}

/// One probe.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Probe {
    /// When it began.
    pub start: Time,
    /// When it ended.
    pub end: Time,
    /// 0 healthy, 1 not; -1 when it timed out.
    pub exit_code: i32,
    /// What it wrote, at most 4 KiB.
    pub output: String,
}
