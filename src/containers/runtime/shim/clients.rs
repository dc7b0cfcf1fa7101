//! The shim's side of attached clients: each has a stream socket that gets all output, in the log's record format.
//!
//! An empty record of stdout begins the stream, and an empty record of stderr completes it. Nothing is dropped: while
//! a socket is full, the shim reads no more output. The daemon holds the other end, so a socket closes when its client
//! or the daemon has gone.

use std::io::IoSlice;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use orc_base::Time;
use rustix::event::{PollFd, PollFlags};
use rustix::io::Errno;
use rustix::net::{SendAncillaryBuffer, SendFlags};

use crate::log::Stream;
use crate::log::format::header;

/// The most clients that can be attached to one container.
pub const MAX_ATTACHED: usize = 128;

/// The attached clients of one container.
#[derive(Default)]
pub(super) struct Clients(Vec<Client>);

struct Client {
    socket: OwnedFd,
    /// What did not fit into the socket.
    pending: Vec<u8>,
}

impl Clients {
    /// The stream of a client beyond the limit ends without being completed.
    pub(super) fn add(&mut self, socket: OwnedFd, now: Time) {
        self.flush();
        let mut client = Client {
            socket,
            pending: Vec::new(),
        };
        if client.send(Stream::Stdout, now, &[]) && self.0.len() < MAX_ATTACHED {
            self.0.push(client);
        }
    }

    pub(super) fn send(&mut self, stream: Stream, time: Time, bytes: &[u8]) {
        self.0.retain_mut(|client| client.send(stream, time, bytes));
    }

    /// Marks the end of the output.
    pub(super) fn complete(&mut self, now: Time) {
        self.send(Stream::Stderr, now, &[]);
    }

    /// The sockets that must become writable before more output is read.
    pub(super) fn blocked_on(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        let blocked = self.0.iter().filter(|client| !client.pending.is_empty());
        blocked.map(|client| client.socket.as_fd())
    }

    /// Sends what the sockets accept, and drops the clients that have gone.
    pub(super) fn flush(&mut self) {
        self.0.retain_mut(Client::flush);
    }

    /// Waits until each client has been sent everything, or has gone.
    pub(super) fn deliver(mut self) {
        while self.blocked_on().next().is_some() {
            let writable = |socket| PollFd::from_borrowed_fd(socket, PollFlags::OUT);
            let mut fds = Vec::from_iter(self.blocked_on().map(writable));
            if rustix::event::poll(&mut fds, None).is_err_and(|errno| errno != Errno::INTR) {
                return;
            }
            self.flush();
        }
    }
}

impl Client {
    /// Returns false if the client has gone.
    fn send(&mut self, stream: Stream, time: Time, bytes: &[u8]) -> bool {
        let header = header(bytes.len(), stream, time);
        let mut parts = &mut [&header, bytes, &header[..4]].map(IoSlice::new)[..];
        if self.pending.is_empty() {
            let Some(sent) = self.write(parts) else {
                return false;
            };
            IoSlice::advance_slices(&mut parts, sent);
        }
        for part in parts {
            self.pending.extend_from_slice(part);
        }
        true
    }

    /// Returns false if the client has gone, which even a write of no bytes detects.
    fn flush(&mut self) -> bool {
        let sent = self.write(&[IoSlice::new(&self.pending)]);
        sent.map(|sent| drop(self.pending.drain(..sent))).is_some()
    }

    fn write(&self, parts: &[IoSlice<'_>]) -> Option<usize> {
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        let control = &mut SendAncillaryBuffer::default();
        match rustix::net::sendmsg(&self.socket, parts, control, flags) {
            Err(Errno::AGAIN | Errno::INTR) => Some(0),
            other => other.ok(),
        }
    }
}
