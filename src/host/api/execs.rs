//! [`Execs`], a part of [`crate::Host`].

use async_trait::async_trait;
use orc_base::Result;

use crate::exec::{Exec, ExecSpec};
use crate::stream::{Attached, TerminalSize};

/// Additional processes in running containers.
#[async_trait]
pub trait Execs: Send + Sync {
    /// Prepares a process in a running container and returns its id.
    async fn create_exec(&self, name: &str, spec: &ExecSpec) -> Result<String>;

    /// Runs the process; its output ends when it does. Detached: both directions are empty.
    async fn start_exec(&self, exec: &str, detach: bool) -> Result<Attached>;

    /// State and exit code of an exec.
    async fn inspect_exec(&self, exec: &str) -> Result<Exec>;

    /// Tells the terminal of an exec its size.
    async fn resize_exec(&self, exec: &str, size: TerminalSize) -> Result<()>;
}
