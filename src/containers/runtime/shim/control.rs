//! The daemon's end of the control socket to a shim.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use orc_base::{Context, Error, Result};
use orc_host::container::UserIds;
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::shim::wire::{Packet, Report, ShimRequest, StdioFds};

/// A shim's connection, with the contents of its [`Report::Running`].
#[derive(Debug)]
pub(crate) struct Started {
    pub(crate) control: ShimConnection,
    pub(crate) pid: i32,
    pub(crate) user: Option<UserIds>,
    pub(crate) can_attach: bool,
    pub(crate) stdio: StdioFds,
    pub(crate) fds: Vec<OwnedFd>,
}

/// An async packet socket connected to one shim.
#[derive(Debug)]
pub(crate) struct ShimConnection(AsyncFd<OwnedFd>);

impl ShimConnection {
    /// Must be called in a tokio runtime.
    pub(crate) fn new(socket: OwnedFd) -> Result<Self> {
        crate::sys::linux::async_fd(socket)
            .map(Self)
            .context(|| "poll the shim socket")
    }

    /// Returns the next report and its descriptors, or `None` once the shim has exited.
    pub(crate) async fn receive(&self) -> Result<Option<(Report, Vec<OwnedFd>)>> {
        let Some(packet) = self.receive_packet().await? else {
            return Ok(None);
        };
        Ok(Some((packet.parse()?, packet.fds)))
    }

    async fn receive_packet(&self) -> Result<Option<Packet>> {
        loop {
            let mut ready = self.0.readable().await?;
            let received = ready.try_io(|socket| {
                Ok(crate::shim::wire::receive_packet(
                    socket.get_ref(),
                    RecvFlags::DONTWAIT,
                )?)
            });
            if let Ok(received) = received {
                return received.context(|| "receive from the shim");
            }
        }
    }

    pub(crate) async fn send(&self, request: ShimRequest, fds: &[BorrowedFd<'_>]) -> Result<()> {
        let bytes = serde_json::to_vec(&request)?;
        let send = self.0.async_io(Interest::WRITABLE, |socket| {
            Ok(crate::shim::wire::send_packet(
                socket,
                &bytes,
                fds,
                SendFlags::DONTWAIT,
            )?)
        });
        send.await.context(|| "send a request to the shim")
    }
}

/// Sends a signal through a pidfd.
pub(crate) fn send_signal(pidfd: &OwnedFd, signal: i32) -> Result<()> {
    match crate::sys::linux::pidfd_send_signal(pidfd.as_fd(), signal) {
        Err(Errno::SRCH) => Err(Error::not_found("the process has already exited")),
        Err(Errno::INVAL) => Err(Error::invalid(format!("invalid signal {signal}"))),
        other => other.context(|| format!("send signal {signal}")),
    }
}

/// Duplicates a descriptor with close-on-exec, above the stdio range.
pub(crate) fn duplicate(fd: &OwnedFd) -> Result<OwnedFd, Errno> {
    const MIN_FD: std::os::fd::RawFd = 3;
    rustix::io::fcntl_dupfd_cloexec(fd, MIN_FD)
}
