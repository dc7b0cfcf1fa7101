//! The shim's handle to the process that ships a container's output to a collector.
//!
//! ```text
//! shim ──one packet per record──▶ orc-log: reader thread ▶ bounded queue ▶ sender thread ──▶ collector
//! ```
//!
//! Name resolution, TLS and blocking writes happen in that process, so the shim stays responsive, and a shim
//! without a collector does not pay for their memory. Neither process depends on the daemon.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use orc_base::{Context, Error, Kind, Result, Time};
use rustix::event::PollFlags;
use rustix::io::Errno;
use rustix::net::{SendFlags, Shutdown};

use crate::log::format::{Stream, header};
use crate::log::ship::connection::has_event;
use crate::shim::wire::{self, WireError};
use crate::spec::Collector;
use crate::sys::linux::{self, SingleThreaded};

mod connection;
mod encode;
mod process;
mod queue;
mod tls;

/// How long the first connection may take.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a container's exit waits for its last lines to be sent. Shipping continues afterwards.
const EXIT_WAIT: Duration = Duration::from_secs(2);

/// The connection to a shipping process, which exits once this is dropped.
#[derive(Debug)]
pub(crate) struct Shipper {
    socket: OwnedFd,
    /// A record that did not fit into the socket buffer, or empty.
    pending: Vec<u8>,
}

impl Shipper {
    /// Forks the process, and waits until it has connected to the collector.
    pub(crate) fn start(single_threaded: &SingleThreaded, collector: &Collector) -> Result<Self> {
        let (socket, child_socket) = wire::socket_pair()?;
        let Some(pid) = linux::fork(single_threaded).context(|| "fork the log shipper")? else {
            process::run(single_threaded, &child_socket, collector)
        };
        drop(child_socket);
        let ready = || -> Result<()> {
            if !has_event(&socket, PollFlags::IN, START_TIMEOUT) {
                let _ = linux::kill(pid, crate::signal::KILL);
                let seconds = START_TIMEOUT.as_secs();
                return Err(Error::timeout(format!("no connection within {seconds}s")));
            }
            let packet = wire::receive(&socket)?;
            let packet = packet.ok_or_else(|| Error::internal("its process exited"))?;
            let failure: Option<WireError> = packet.parse()?;
            failure.map_or(Ok(()), |error| Err(error.into()))
        };
        // Callers would attribute any other error kind to the container's command.
        ready()
            .map_err(|error| error.with_kind(Kind::Internal))
            .context(|| "start the log driver")?;
        Ok(Self {
            socket,
            pending: Vec::new(),
        })
    }

    /// The socket to poll for writability while a record is pending. No more output should be read until
    /// then.
    pub(crate) fn blocked_on(&self) -> Option<BorrowedFd<'_>> {
        (!self.pending.is_empty()).then(|| self.socket.as_fd())
    }

    /// Forwards a chunk of at most 16 KiB. It is dropped if another one is still pending.
    pub(crate) fn send(&mut self, stream: Stream, time: Time, bytes: &[u8]) {
        if self.pending.is_empty() {
            let header = header(bytes.len(), stream, time);
            self.pending = [&header, bytes, &header[..4]].concat();
        }
        self.flush();
    }

    /// Sends the pending record if the socket is writable. If the process was killed, records are dropped.
    pub(crate) fn flush(&mut self) {
        if !self.pending.is_empty()
            && wire::send_packet(&self.socket, &self.pending, &[], SendFlags::DONTWAIT)
                != Err(Errno::AGAIN)
        {
            self.pending = Vec::new();
        }
    }

    /// Enlarges the socket's buffer for the output that an exited container left in its pipes.
    pub(crate) fn grow_send_buffer(&mut self, bytes: usize) {
        let _ = rustix::net::sockopt::set_socket_send_buffer_size_force(&self.socket, bytes);
        self.flush();
    }

    /// Signals EOF, and waits briefly for the remaining output to be sent.
    pub(crate) fn finish(self) {
        let _ = rustix::net::shutdown(&self.socket, Shutdown::Write);
        has_event(&self.socket, PollFlags::IN, EXIT_WAIT);
    }
}
