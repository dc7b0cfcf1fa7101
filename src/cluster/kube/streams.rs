//! The interface for exec, attach, logs and port forwarding on the node that runs a pod. The node agent
//! implements it, and tests use a fake.

use std::pin::Pin;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::Stream;
use orc_base::Result;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;

use crate::object::Object;

/// Identifies a container in a pod.
#[derive(Debug, Clone, PartialEq)]
pub struct ContainerTarget {
    /// The stored pod.
    pub pod: Object,
    /// The container's name.
    pub container: String,
}

/// A terminal size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WindowSize {
    /// Columns.
    pub width: u16,
    /// Rows.
    pub height: u16,
}

/// The client's end of a process's standard streams and terminal.
#[derive(Debug)]
pub struct ProcessIo {
    /// Ends when the client closes its input. `None` if stdin was not requested.
    pub stdin: Option<mpsc::Receiver<Bytes>>,
    pub stdout: Option<mpsc::Sender<Bytes>>,
    /// `None` with a TTY, where stderr is merged into stdout.
    pub stderr: Option<mpsc::Sender<Bytes>>,
    /// Terminal resize events.
    pub resizes: mpsc::Receiver<WindowSize>,
    /// Whether a TTY is allocated.
    pub tty: bool,
}

/// Selects the lines of a container log, like `PodLogOptions`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LogOptions {
    /// Keep streaming new lines.
    pub follow: bool,
    /// Read the log of the container before the last restart.
    pub previous: bool,
    /// Begins with the earlier containers that the node still has. `tail` applies to each.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub earlier_runs: bool,
    /// Only this many lines from the end.
    pub tail: Option<u64>,
    /// Only lines from the last this many seconds.
    pub since_s: Option<u64>,
    /// Only lines after this time.
    pub since: Option<orc_base::Time>,
    /// Prefix each line with its timestamp.
    pub timestamps: bool,
    /// Stop after this many bytes.
    pub limit_bytes: Option<u64>,
}

/// A stream of log output.
pub type LogStream = Pin<Box<dyn Stream<Item = Result<Bytes>> + Send>>;

/// A connection into a pod.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// Streaming access to pods on any node. Methods fail with `NotFound` if the container is not running, and
/// with `Unavailable` if its node is unreachable.
#[async_trait]
pub trait NodeStreams: Send + Sync {
    /// Runs a command in a container and returns its exit code. Dropping the future terminates the process.
    async fn exec(
        &self,
        target: &ContainerTarget,
        command: &[String],
        io: ProcessIo,
    ) -> Result<i32>;

    /// Attaches to the container's main process until it exits, and returns its exit code.
    async fn attach(&self, target: &ContainerTarget, io: ProcessIo) -> Result<i32>;

    /// Opens a container's log.
    async fn logs(&self, target: &ContainerTarget, options: &LogOptions) -> Result<LogStream>;

    /// Connects to a port inside the pod's network.
    async fn port_forward(&self, pod: &Object, port: u16) -> Result<Box<dyn Connection>>;
}
