//! Copies a container's output to its attached clients, its log and its collector.
//!
//! Each chunk that is read becomes one record immediately. If the log cannot be written, for example on a
//! full disk, the chunk is left out of it rather than blocking the container, and the number of lost bytes is
//! logged once writing works again. A slow client or collector blocks the container, while its socket is full.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use orc_base::{Clock, Time, clock::SystemClock};
use rustix::event::{PollFd, PollFlags};
use rustix::io::Errno;
use rustix::time::Timespec;

use crate::log::ship::Shipper;
use crate::log::{LogWriter, Stream};
use crate::shim::clients::Clients;

const CHUNK_BYTES: usize = 16 << 10;
/// Limits the drain after the exit, since a process outside the container may still hold the pipes open.
const MAX_DRAIN_BYTES: usize = 4 << 20;
/// How long to wait for more output after the exit while a pipe is still open.
const DRAIN_TIMEOUT: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 50_000_000,
};

/// The output streams of one container.
pub(super) struct Output {
    /// Stdout or the terminal's master side, then stderr. Each becomes `None` at EOF.
    streams: [Option<OwnedFd>; 2],
    /// Whether the first stream is a terminal.
    terminal: bool,
    log: Option<LogWriter>,
    pub(super) shipper: Option<Shipper>,
    pub(super) clients: Clients,
    lost_bytes: u64,
}

#[derive(PartialEq, Eq)]
enum ReadResult {
    Data(usize),
    WouldBlock,
    Eof,
}

impl Output {
    pub(super) fn new(
        terminal: Option<OwnedFd>,
        stdout: Option<OwnedFd>,
        stderr: Option<OwnedFd>,
        log: Option<LogWriter>,
    ) -> Self {
        Self {
            terminal: terminal.is_some(),
            streams: [terminal.or(stdout), stderr],
            log,
            shipper: None,
            clients: Clients::default(),
            lost_bytes: 0,
        }
    }

    /// The terminal's master side.
    pub(super) fn terminal(&self) -> Option<&OwnedFd> {
        self.streams[0].as_ref().filter(|_| self.terminal)
    }

    /// The streams to poll, with their indexes.
    pub(super) fn open_streams(&self) -> impl Iterator<Item = (usize, BorrowedFd<'_>)> {
        let streams = self.streams.iter().enumerate();
        streams.filter_map(|(index, stream)| Some((index, stream.as_ref()?.as_fd())))
    }

    /// Copies one chunk.
    pub(super) fn read(&mut self, index: usize) {
        if self.blocked_on().next().is_none() && self.copy_chunk(index) == ReadResult::Eof {
            self.streams[index] = None;
        }
    }

    /// The sockets that must become writable before more output is read.
    pub(super) fn blocked_on(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        let shipper = self.shipper.as_ref().and_then(Shipper::blocked_on);
        self.clients.blocked_on().chain(shipper)
    }

    /// Sends what those sockets now accept.
    pub(super) fn flush(&mut self) {
        self.clients.flush();
        if let Some(shipper) = &mut self.shipper {
            shipper.flush();
        }
    }

    /// Copies the remaining output after the container has exited. It does not wait for the clients.
    pub(super) fn drain(&mut self) {
        if let Some(shipper) = &mut self.shipper {
            shipper.grow_send_buffer(MAX_DRAIN_BYTES);
        }
        for index in 0..self.streams.len() {
            let mut remaining = MAX_DRAIN_BYTES;
            loop {
                match self.copy_chunk(index) {
                    ReadResult::Data(count) if count < remaining => remaining -= count,
                    ReadResult::WouldBlock if self.wait_readable(index) => {}
                    ReadResult::Data(_) | ReadResult::WouldBlock | ReadResult::Eof => break,
                }
            }
        }
        self.clients.complete(SystemClock.now());
        if let Some(log) = &mut self.log {
            // A full disk must not prevent the exit from being reported.
            let _ = log.finish(SystemClock.now());
        }
        if let Some(shipper) = self.shipper.take() {
            shipper.finish();
        }
    }

    /// Waits briefly for more output from a terminal, or from a pipe that is shared with a process outside
    /// the container.
    fn wait_readable(&self, index: usize) -> bool {
        let Some(stream) = &self.streams[index] else {
            return false;
        };
        let mut fds = [PollFd::new(stream, PollFlags::IN)];
        rustix::event::poll(&mut fds, Some(&DRAIN_TIMEOUT)).is_ok_and(|ready| ready > 0)
    }

    fn copy_chunk(&mut self, index: usize) -> ReadResult {
        let Some(fd) = &self.streams[index] else {
            return ReadResult::Eof;
        };
        let mut buffer = [std::mem::MaybeUninit::uninit(); CHUNK_BYTES];
        match rustix::io::read(fd, &mut buffer) {
            Ok((bytes, _)) if !bytes.is_empty() => {
                let count = bytes.len();
                let bytes: &[u8] = bytes;
                let stream = [Stream::Stdout, Stream::Stderr][index];
                let now = SystemClock.now();
                self.clients.send(stream, now, bytes);
                store(&mut self.log, &mut self.lost_bytes, stream, now, bytes);
                if let Some(shipper) = &mut self.shipper {
                    shipper.send(stream, now, bytes);
                }
                ReadResult::Data(count)
            }
            Err(Errno::AGAIN | Errno::INTR) => ReadResult::WouldBlock,
            // A terminal returns EIO once its other side is closed.
            Ok(_) | Err(_) => ReadResult::Eof,
        }
    }
}

fn store(
    log: &mut Option<LogWriter>,
    lost_bytes: &mut u64,
    stream: Stream,
    now: Time,
    bytes: &[u8],
) {
    let Some(log) = log else {
        return;
    };
    if *lost_bytes > 0 {
        let note = format!(
            "orc: {lost_bytes} bytes of output were dropped because they could not be written to the log\n"
        );
        if log.write(Stream::Stderr, now, note.as_bytes()).is_err() {
            *lost_bytes += bytes.len() as u64;
            return;
        }
        *lost_bytes = 0;
    }
    if log.write(stream, now, bytes).is_err() {
        *lost_bytes += bytes.len() as u64;
    }
}
