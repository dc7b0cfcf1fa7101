//! Reaches a shim and its children without its cooperation, to find one that has stalled or to end it.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use orc_base::{Context, Result};
use rustix::process::{Pid, PidfdFlags};

use crate::shim::control::{ShimConnection, duplicate, send_signal};
use crate::shim::state::StateDir;

/// A process that can be signalled and awaited, whatever its parent does.
#[derive(Debug, Clone)]
pub struct Process(pub(crate) Arc<OwnedFd>);

impl Process {
    /// Fails with [`Kind::NotFound`](orc_base::Kind) if the process has been reaped.
    pub fn signal(&self, signal: i32) -> Result<()> {
        send_signal(&self.0, signal)
    }

    /// Waits until the process has exited. It need not have been reaped.
    pub async fn exited(&self) -> Result<()> {
        let pidfd = crate::sys::linux::async_fd(duplicate(&self.0)?)?;
        drop(pidfd.readable().await?);
        Ok(())
    }

    fn open(pid: Pid) -> Result<Self> {
        let pidfd = rustix::process::pidfd_open(pid, PidfdFlags::empty());
        let pidfd = pidfd.context(|| format!("open process {}", pid.as_raw_pid()))?;
        Ok(Self(Arc::new(pidfd)))
    }
}

/// A new connection to a shim. Every release answers that with a report, once its event loop turns.
#[derive(Debug)]
pub struct ShimPing {
    pid: Pid,
    connection: ShimConnection,
}

impl ShimPing {
    /// Returns `None` if the shim has exited.
    pub fn send(state_dir: &Path) -> Result<Option<Self>> {
        let Some(socket) = StateDir::new(state_dir).connect()? else {
            return Ok(None);
        };
        Ok(Some(Self {
            pid: rustix::net::sockopt::socket_peercred(&socket)?.pid,
            connection: ShimConnection::new(socket)?,
        }))
    }

    /// The shim's PID.
    pub fn pid(&self) -> i32 {
        self.pid.as_raw_pid()
    }

    /// Waits until the shim has answered or exited.
    pub async fn answered(&self) {
        let _ = self.connection.receive().await;
    }

    /// The shim itself.
    pub fn process(&self) -> Result<Process> {
        Process::open(self.pid)
    }

    /// The process with this PID, if it is the shim's child.
    pub fn child(&self, pid: i32) -> Option<Process> {
        // Opened before the check, in case the PID is reused.
        let process = Process::open(Pid::from_raw(pid)?).ok()?;
        (Status::of(pid)?.parent == self.pid()).then_some(process)
    }

    /// The name and PID of a stopped helper of the shim, such as its log shipper. `container` is the first process.
    pub fn stopped_helper(&self, container: i32) -> Option<(String, i32)> {
        let children = format!("/proc/{0}/task/{0}/children", self.pid());
        let children = std::fs::read_to_string(children).ok()?;
        let pids = children.split_whitespace().flat_map(str::parse::<i32>);
        pids.filter(|pid| *pid != container).find_map(|pid| {
            let status = Status::of(pid)?;
            (status.is_stopped && status.name.starts_with("orc-")).then_some((status.name, pid))
        })
    }
}

/// The first fields of `/proc/PID/stat`.
struct Status {
    name: String,
    is_stopped: bool,
    parent: i32,
}

impl Status {
    fn of(pid: i32) -> Option<Self> {
        let stat = std::fs::read(format!("/proc/{pid}/stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        let (name, rest) = stat.split_once('(')?.1.rsplit_once(')')?;
        let mut fields = rest.split_whitespace();
        Some(Self {
            name: name.to_owned(),
            is_stopped: fields.next()? == "T",
            parent: fields.next()?.parse().ok()?,
        })
    }
}
