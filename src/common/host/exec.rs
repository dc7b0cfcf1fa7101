//! Further processes in a running container.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::stream::TerminalSize;

/// A process to run in a container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ExecSpec {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// `NAME=value`, over the container's own.
    pub env: Vec<String>,
    /// The container's own when absent.
    pub working_dir: Option<String>,
    /// The container's own when absent.
    pub user: Option<String>,
    /// Give it a terminal.
    pub tty: bool,
    /// The key sequence that detaches a Docker API client from the terminal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detach_keys: Option<String>,
    /// Connect standard input.
    pub stdin: bool,
    /// Connect standard output.
    pub stdout: bool,
    /// Connect standard error.
    pub stderr: bool,
    /// All capabilities, no seccomp filter.
    pub privileged: bool,
    /// The terminal's size at the start.
    pub size: Option<TerminalSize>,
    /// When the engine kills it with its children. The Docker API has no member for it.
    #[serde(skip)]
    pub timeout: Option<Duration>,
}

/// Where a debug session has its target's files.
pub const DEBUG_ROOT: &str = "/target";

/// A debug session: a process in a temporary container of a tools image, which has its target's files in
/// [`DEBUG_ROOT`]. It ends when its output is dropped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DebugSpec {
    pub target: DebugTarget,
    /// The tools image.
    pub image: String,
    /// Runs as root by default. Its working directory is the target's, and both outputs are connected.
    pub process: ExecSpec,
}

/// The subject of a debug session, by name or ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DebugTarget {
    /// A container in any state. A running one also shares its processes and network.
    Container(String),
    Image(String),
}

impl DebugTarget {
    pub fn container(&self) -> Option<&str> {
        match self {
            Self::Container(name) => Some(name),
            Self::Image(_) => None,
        }
    }
}

/// What became of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exec {
    /// Its identifier.
    pub id: String,
    /// The container's id.
    pub container: String,
    /// What was asked for.
    pub spec: ExecSpec,
    /// Whether it runs now.
    pub running: bool,
    /// Its process on the machine, once it has started.
    pub pid: Option<i32>,
    /// 0 to 255; 126 not executable, 127 not found; absent before it ends.
    pub exit_code: Option<i32>,
}
