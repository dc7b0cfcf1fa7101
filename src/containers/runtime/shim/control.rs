//! The daemon's end of the control socket to a shim.

use std::os::fd::OwnedFd;

use orc_base::{Context, Error, Result};
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::shim::wire::{Packet, Report, ShimRequest};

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

    pub(crate) async fn send(&self, request: ShimRequest) -> Result<()> {
        let bytes = serde_json::to_vec(&request)?;
        let send = self.0.async_io(Interest::WRITABLE, |socket| {
            Ok(crate::shim::wire::send_packet(
                socket,
                &bytes,
                &[],
                SendFlags::DONTWAIT,
            )?)
        });
        send.await.context(|| "send a request to the shim")
    }
}

/// The error for a caller whose shim exited before it responded.
pub(crate) fn shim_exited(action: &str) -> Error {
    Error::unavailable(format!(
        "{action}: the shim exited unexpectedly (it may have been killed)"
    ))
}

/// Duplicates a descriptor with close-on-exec, above the stdio range.
pub(crate) fn duplicate(fd: &OwnedFd) -> Result<OwnedFd, Errno> {
    const MIN_FD: std::os::fd::RawFd = 3;
    rustix::io::fcntl_dupfd_cloexec(fd, MIN_FD)
}
