//! Clones a process and drives the start handshake until its `execve`, for both containers and execs.
//!
//! On error, the child has been killed and reaped, and its own error is returned if it sent one. The child's
//! setup runs in parallel with the parent's creation of the cgroups.

use std::convert::Infallible;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use orc_base::{Context, Error, Result};
use orc_host::container::UserIds;
use rustix::event::{PollFd, PollFlags};
use rustix::io::Errno;
use rustix::net::RecvFlags;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions};
use rustix::thread::UnshareFlags;

use crate::process::handshake::{Channel, ChildMessage, Handshake, ParentMessage, Step};
use crate::shim::wire::{self, WireError};
use crate::sys::linux::{self, CloneResult, SingleThreaded};

/// The parameters of a clone.
pub(crate) struct Spawn<'a> {
    pub(crate) single_threaded: &'a SingleThreaded,
    pub(crate) namespaces: UnshareFlags,
    /// The v2 cgroup to clone into.
    pub(crate) cgroup: Option<BorrowedFd<'a>>,
    /// Whether the child sends a terminal.
    pub(crate) terminal: bool,
    /// The socket to the daemon that is waiting for the start. If it closes, the start is aborted.
    pub(crate) control: BorrowedFd<'a>,
    /// Runs while the child waits after [`ChildMessage::Mounted`].
    pub(crate) on_mounted: &'a dyn Fn(Pid) -> Result<()>,
}

/// A process that has executed its command.
#[derive(Debug)]
pub(crate) struct Spawned {
    pub(crate) pid: Pid,
    pub(crate) pidfd: OwnedFd,
    pub(crate) terminal: Option<OwnedFd>,
    pub(crate) root: Option<OwnedFd>,
    pub(crate) user: Option<UserIds>,
    pub(crate) warnings: Vec<String>,
}

impl Spawn<'_> {
    /// Runs `child` in the new process, where it must call `execve`. `parent_setup` runs concurrently in this
    /// process, may send messages to the child, and returns warnings.
    pub(crate) fn run(
        self,
        child: impl FnOnce(&Channel) -> Result<Infallible>,
        parent_setup: impl FnOnce(&dyn Fn(ParentMessage)) -> Result<Vec<String>>,
    ) -> Result<Spawned> {
        let (parent_end, child_end) = wire::socket_pair()?;
        let side = linux::clone(self.single_threaded, self.namespaces, self.cgroup);
        let (pid, pidfd) = match side.context(|| "clone a process")? {
            CloneResult::Child => {
                drop(parent_end);
                linux::exit(run_child(child_end, child))
            }
            CloneResult::Parent { pid, pidfd } => (pid, pidfd),
        };
        drop(child_end);
        let send = |message: ParentMessage| {
            // Sending fails if the child has already failed; its error is then read from the same socket.
            let _ = wire::send(&parent_end, &message, &[]);
        };
        let mut handshake = Handshake::new(self.terminal);
        let result = match parent_setup(&send) {
            Ok(warnings) => self.run_handshake(&parent_end, pid, &mut handshake, warnings),
            Err(error) => Err(child_error_or(&parent_end, error)),
        };
        match result {
            Ok((terminal, warnings)) => Ok(Spawned {
                pid,
                pidfd,
                terminal,
                root: handshake.root,
                user: handshake.user,
                warnings,
            }),
            Err(error) => {
                drop(parent_end);
                kill_and_reap(pidfd.as_fd());
                Err(error)
            }
        }
    }

    fn run_handshake(
        &self,
        socket: &OwnedFd,
        pid: Pid,
        handshake: &mut Handshake,
        mut warnings: Vec<String>,
    ) -> Result<(Option<OwnedFd>, Vec<String>)> {
        loop {
            self.wait(socket)?;
            let (message, fds) = match wire::receive(socket)? {
                Some(packet) => (Some(packet.parse()?), packet.fds),
                None => (None, Vec::new()),
            };
            match handshake.step(message, fds)? {
                Step::Pending => {}
                Step::Mounted => {
                    (self.on_mounted)(pid)?;
                    wire::send(socket, &ParentMessage::Continue, &[])?;
                }
                Step::Executed {
                    terminal,
                    warnings: child_warnings,
                } => {
                    warnings.extend(child_warnings);
                    return Ok((terminal, warnings));
                }
            }
        }
    }

    /// Waits for a message from the child. Requests on the control socket are left for later, so only its
    /// hang-up is polled.
    fn wait(&self, socket: &OwnedFd) -> Result<()> {
        loop {
            let mut fds = [
                PollFd::new(socket, PollFlags::IN),
                PollFd::from_borrowed_fd(self.control, PollFlags::empty()),
            ];
            match rustix::event::poll(&mut fds, None) {
                Err(Errno::INTR) => continue,
                other => other.context(|| "wait for the new process")?,
            };
            if !fds[0].revents().is_empty() {
                return Ok(());
            }
            if !fds[1].revents().is_empty() {
                return Err(Error::unavailable(
                    "the caller disconnected during the start",
                ));
            }
        }
    }
}

fn run_child(socket: OwnedFd, child: impl FnOnce(&Channel) -> Result<Infallible>) -> i32 {
    let channel = Channel::new(socket);
    let Err(error) = child(&channel);
    let _ = channel.send(&ChildMessage::Failed(WireError::from(&error)));
    1
}

/// Prefers the child's error, if it sent one: the parent's setup may have failed only because the child died.
fn child_error_or(socket: &OwnedFd, error: Error) -> Error {
    while let Ok(Some(packet)) = wire::receive_packet(socket, RecvFlags::DONTWAIT) {
        if let Ok(ChildMessage::Failed(child_error)) = packet.parse() {
            return child_error.into();
        }
    }
    error
}

fn kill_and_reap(pidfd: BorrowedFd<'_>) {
    let _ = rustix::process::pidfd_send_signal(pidfd, Signal::KILL);
    while let Err(Errno::INTR) =
        rustix::process::waitid(WaitId::PidFd(pidfd), WaitIdOptions::EXITED)
    {}
}
