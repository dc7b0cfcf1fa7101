//! [`Execs`]: the exec operations of a [`crate::Host`].

use async_trait::async_trait;
use orc_base::Result;

use crate::exec::{Exec, ExecSpec};
use crate::stream::{Attached, TerminalSize};

/// Additional processes in running containers.
#[async_trait]
pub trait Execs: Send + Sync {
    /// Creates an exec instance in a running container and returns its ID.
    async fn create_exec(&self, name: &str, spec: &ExecSpec) -> Result<String>;

    /// Starts the process. The output ends when it exits. With `detach`, there is no input or output.
    async fn start_exec(&self, exec: &str, detach: bool) -> Result<Attached>;

    /// The state and exit code of an exec.
    async fn inspect_exec(&self, exec: &str) -> Result<Exec>;

    /// Resizes the exec's terminal.
    async fn resize_exec(&self, exec: &str, size: TerminalSize) -> Result<()>;
}
