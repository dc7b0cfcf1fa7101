//! RPC between nodes: exec, attach, logs, port forwarding, image transfer, metrics and access to the daemon
//! socket.
//!
//! Each call is a separate connection to the target node's cluster port. [`NodeClient`] is the client and
//! [`NodeServer`] the server. The first frame is the request as JSON. Later frames carry streams, identified
//! by the frame number:
//!
//! ```text
//! 0  stdin; an empty frame means EOF    1  stdout    2  stderr
//! 3  end: an exit code or a Status      4  terminal size
//! ```
//!
//! Managers may make any call, because the API server has already authorized the user. Workers may only fetch
//! the images that they need and the list of images and volumes that they must not prune, ask which images another
//! node needs, and wait for a pod's withdrawal.

mod client;
mod server;
#[cfg(test)]
mod tests;

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use orc_base::{Error, Result};
use rustix::net::sockopt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::net::TcpStream;

use crate::frame::Frame;
use orc_kube::Status;
use orc_kube::streams::{LogOptions, LogStream, ProcessIo};
use orc_kube::withdrawal::{Progress, Withdrawal};

pub use client::{AddressResolver, NodeClient};
pub use server::NodeServer;

/// The ALPN protocol name.
pub const PROTOCOL: &str = "orc-node/1";

const STDIN: u64 = 0;
const STDOUT: u64 = 1;
const STDERR: u64 = 2;
const END: u64 = 3;
const RESIZE: u64 = 4;

/// Exports a node's images to other nodes.
#[async_trait]
pub trait Images: Send + Sync {
    /// Streams an image as a tar archive, without the blobs `present`. Fails with `NotFound` if it does not exist.
    async fn image(&self, name: &str, present: &[String]) -> Result<LogStream>;

    /// Fails with `Denied` if the cluster has no reason to put the image on `worker`.
    async fn authorize(&self, name: &str, worker: &str) -> Result<()>;

    /// On a manager, fails with `Denied` unless `node` needs the image that has these names.
    async fn check_need(&self, names: &[String], node: &str) -> Result<()>;

    /// Another node that `caller` should ask for an image, if this one has sent it often enough.
    async fn referral(&self, name: &str, caller: &str) -> Result<Option<String>>;
}

/// Tells whether nodes still send to terminating pods.
#[async_trait]
pub trait Withdrawals: Send + Sync {
    /// What this node has applied. Waits briefly for the withdrawal's revision.
    async fn progress(&self, withdrawal: &Withdrawal) -> Result<Progress>;

    /// On a manager, waits for the confirmation of all nodes.
    async fn confirm(&self, withdrawal: Withdrawal) -> Result<()>;
}

/// A connection for repeated calls of a node's [`Withdrawals::progress`].
#[async_trait]
pub trait ProgressQuery: Send {
    async fn query(&mut self, withdrawal: &Withdrawal) -> Result<Progress>;
}

/// Returns the images and volumes that the cluster needs on a node, as JSON.
pub type ReferenceLookup = Box<dyn Fn(String) -> BoxFuture<'static, Result<Vec<u8>>> + Send + Sync>;

#[derive(Debug, Serialize, Deserialize)]
enum Request {
    Exec {
        container: Container,
        command: Vec<String>,
        streams: Streams,
    },
    Attach {
        container: Container,
        streams: Streams,
    },
    Logs {
        container: Container,
        options: LogOptions,
    },
    Forward {
        pod: Value,
        port: u16,
    },
    Image {
        name: String,
        #[serde(default)]
        present: Vec<String>,
    },
    ImageReferral {
        name: String,
    },
    ImageNeed {
        names: Vec<String>,
        node: String,
    },
    References,
    /// Only the previous release sends this, for the path `metrics`.
    #[serde(rename = "Figures")]
    Metrics,
    Kubelet {
        path: String,
    },
    Usage,
    Daemon,
    ConfirmWithdrawal(Withdrawal),
    /// Each further frame is a `Withdrawal`, and is answered with a `Progress`.
    WithdrawalProgress,
}

#[derive(Debug, Serialize, Deserialize)]
struct Container {
    pod: Value,
    name: String,
}

/// Which standard streams are attached.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Streams {
    #[serde(rename = "input")]
    stdin: bool,
    #[serde(rename = "output")]
    stdout: bool,
    #[serde(rename = "complaints")]
    stderr: bool,
    tty: bool,
}

impl Streams {
    fn from_terminal(terminal: &ProcessIo) -> Self {
        Self {
            stdin: terminal.stdin.is_some(),
            stdout: terminal.stdout.is_some(),
            stderr: terminal.stderr.is_some(),
            tty: terminal.tty,
        }
    }
}

/// Enables TCP keepalive, so that an idle call fails within a minute if the peer is gone (tcp(7)).
fn keep_alive(stream: &TcpStream) -> Result<()> {
    const INTERVAL: Duration = Duration::from_secs(10);
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, INTERVAL)?;
    sockopt::set_tcp_keepintvl(stream, INTERVAL)?;
    Ok(sockopt::set_tcp_keepcnt(stream, 4)?)
}

fn frame(number: u64, bytes: impl Into<Bytes>) -> Frame {
    Frame {
        number,
        bytes: bytes.into(),
    }
}

/// Encodes the last frame of a call.
fn end_frame(result: Result<i32>) -> Frame {
    let value = match result {
        Ok(code) => json!({ "code": code }),
        Err(error) => Status::from(error).to_json(),
    };
    frame(END, value.to_string())
}

/// Decodes the last frame of a call.
fn parse_end_frame(bytes: &[u8]) -> Result<i32> {
    let value: Value = serde_json::from_slice(bytes)?;
    if value["kind"] == "Status" {
        return Err(Status::from_json(&value, 500).into());
    }
    let code = value["code"].as_i64().and_then(|code| code.try_into().ok());
    code.ok_or_else(|| Error::internal("the node did not report an exit code"))
}
