//! [`Execs`]: the exec operations of a [`crate::Host`].

use async_trait::async_trait;
use orc_base::{Error, Result};

use crate::exec::{DebugSpec, Exec, ExecSpec};
use crate::stream::{Attached, TerminalSize};

/// Additional processes in running containers.
#[async_trait]
pub trait Execs: Send + Sync {
    /// Creates an exec instance in a running container and returns its ID.
    async fn create_exec(&self, name: &str, spec: &ExecSpec) -> Result<String>;

    /// Creates an exec instance that is a debug session. Fails with `NotFound` if the tools image is missing.
    async fn create_debug(&self, spec: &DebugSpec) -> Result<String> {
        let _ = spec;
        Err(Error::unsupported("this host does not support `orc debug`"))
    }

    /// Starts the process. The output ends when it exits. With `detach`, there is no input or output.
    async fn start_exec(&self, exec: &str, detach: bool) -> Result<Attached>;

    /// The state and exit code of an exec.
    async fn inspect_exec(&self, exec: &str) -> Result<Exec>;

    /// Resizes the exec's terminal.
    async fn resize_exec(&self, exec: &str, size: TerminalSize) -> Result<()>;
}
