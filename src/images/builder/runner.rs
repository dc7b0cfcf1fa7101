//! The trait through which `RUN` steps are executed.
//!
//! The engine implements it on its runtime, with one runner per build. A step is confined like a container
//! and uses the default network, but is not listed as a container. The caller creates and removes all
//! directories. Once the future completes or is dropped, no process or mount of the step remains.

use std::path::PathBuf;

use async_trait::async_trait;

use orc_base::{Error, Id, Result};
use orc_host::image::build::DebugShell;
use orc_image::store::snapshot::Snapshot;

use orc_dockerfile::graph::Network;

/// Executes the command of a `RUN` step.
#[async_trait]
pub trait StepRunner: Send + Sync {
    /// Runs the command to completion and returns its exit code. Its output is streamed to `output`. Errors:
    /// `NotFound` (no such executable), `Denied` (not executable), `Invalid` (the user does not exist in the
    /// root file system).
    async fn run(&self, step: &RunStep, output: &StepOutput<'_>) -> Result<i32>;

    /// Runs the command for a client, who attaches to the ID that `on_open` receives. Returns when the command has
    /// exited or the client has left. The errors are those of [`Self::run`].
    async fn open_shell(
        &self,
        _step: &RunStep,
        _shell: DebugShell,
        _on_open: &(dyn Fn(String) + Sync),
    ) -> Result<()> {
        Err(Error::unsupported("this builder has no interactive steps"))
    }

    /// The runner's non-default settings (limits, extra hosts, the size of `/dev/shm`) as text. They are part
    /// of the cache key.
    fn settings(&self) -> String;
}

/// Receives a chunk of output. The flag is `true` for stderr.
pub type StepOutput<'a> = dyn Fn(bool, &[u8]) + Send + Sync + 'a;

/// The command of a step and its environment.
#[derive(Debug, Clone)]
pub struct RunStep {
    /// Names the host resources created for the step.
    pub id: Id,
    /// After the run, the changes are in `upper`.
    pub rootfs: Snapshot,
    pub argv: Vec<String>,
    /// `NAME=value` entries.
    pub env: Vec<String>,
    pub working_dir: String,
    /// `name`, `uid`, `name:group` or `uid:gid`; root if empty.
    pub user: String,
    /// Ordered parents first.
    pub mounts: Vec<StepMount>,
    pub network: Network,
    /// Grants all capabilities and devices, and disables seccomp.
    pub insecure: bool,
}

#[derive(Debug, Clone)]
pub enum StepMount {
    /// Mounts a host file, directory or socket. A missing `target` is created, and removed from `upper`
    /// afterwards if the command left it empty.
    Bind {
        /// The caller has created or validated every component of this path.
        source: PathBuf,
        target: String,
        readonly: bool,
    },
    Tmpfs {
        target: String,
        size_bytes: Option<u64>,
        readonly: bool,
    },
    /// A new socket that forwards to an ssh-agent(1) while the command runs.
    Agent {
        /// The agent's socket on the host.
        socket: PathBuf,
        target: String,
        /// Mode of the socket.
        mode: u32,
        /// Owner and group of the socket.
        owner: (u32, u32),
    },
}
