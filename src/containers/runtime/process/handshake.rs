//! The start protocol between a shim and the child that it has cloned, up to the child's `execve`.
//!
//! ```text
//! child : [Terminal] [Root] [User] Warning* Executing           EOF  (success)
//!         [Terminal] [Root] [User] Warning* [Executing] Failed  EOF  (failure)
//! shim  : Created
//! ```
//!
//! A container with hooks also sends `Mounted` before `Root`, and waits for `Continue`.
//!
//! `execve` closes the child's socket, which the shim sees as EOF. An unexpected message or an early EOF is
//! an error.

use std::os::fd::{BorrowedFd, OwnedFd};

use orc_base::{Error, Result};
use orc_host::container::UserIds;
use serde::{Deserialize, Serialize};

use crate::isolation::user::Identity;
use crate::shim::wire::{self, WireError};

/// Maximum number of warnings per start.
const MAX_WARNINGS: usize = 64;
/// Maximum number of groups that fit into a packet beside the warnings.
const MAX_REPORTED_GROUPS: usize = 1024;

/// A message from the child to the shim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ChildMessage {
    /// Carries the terminal's master descriptor.
    Terminal,
    /// All mounts exist, and the child waits for the hooks that run on the host.
    Mounted,
    /// Carries a descriptor of the root directory.
    Root,
    /// The IDs that the child is going to have.
    User(UserIds),
    /// A requested setting could not be applied; the start continues.
    Warning(String),
    /// The child is about to call `execve`.
    Executing,
    /// Setup or `execve` failed.
    Failed(WireError),
}

/// A message from the shim to the child.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ParentMessage {
    /// The cgroups exist and have their limits. Not sent to an exec, whose cgroups already exist.
    Created,
    /// The reply to [`ChildMessage::Mounted`].
    Continue,
}

/// The shim's state in the handshake: what it has received and still expects.
#[derive(Debug)]
pub(crate) struct Handshake {
    expects_terminal: bool,
    expects_executing: bool,
    warnings: Vec<String>,
    terminal: Option<OwnedFd>,
    pub(crate) root: Option<OwnedFd>,
    pub(crate) user: Option<UserIds>,
}

/// The result of processing one message.
#[derive(Debug)]
pub(crate) enum Step {
    /// More messages are expected.
    Pending,
    /// The child waits for [`ParentMessage::Continue`].
    Mounted,
    /// `execve` succeeded.
    Executed {
        terminal: Option<OwnedFd>,
        warnings: Vec<String>,
    },
}

impl Handshake {
    /// `terminal` is whether the child must send a terminal.
    pub(crate) fn new(terminal: bool) -> Self {
        Self {
            expects_terminal: terminal,
            expects_executing: true,
            warnings: Vec::new(),
            terminal: None,
            root: None,
            user: None,
        }
    }

    /// Processes a message and its descriptors. `None` means EOF.
    pub(crate) fn step(
        &mut self,
        message: Option<ChildMessage>,
        fds: Vec<OwnedFd>,
    ) -> Result<Step> {
        let Some(message) = message else {
            return self.on_eof();
        };
        let expected_fds = usize::from(matches!(
            message,
            ChildMessage::Terminal | ChildMessage::Root
        ));
        if fds.len() != expected_fds {
            return Err(protocol_error("unexpected number of file descriptors"));
        }
        match message {
            ChildMessage::Failed(error) => Err(error.into()),
            _ if !self.expects_executing => {
                Err(protocol_error("unexpected message after the final one"))
            }
            ChildMessage::Terminal if self.expects_terminal => {
                self.expects_terminal = false;
                self.terminal = fds.into_iter().next();
                Ok(Step::Pending)
            }
            ChildMessage::Terminal => Err(protocol_error("unexpected terminal")),
            ChildMessage::Mounted => Ok(Step::Mounted),
            ChildMessage::Root => {
                self.root = fds.into_iter().next();
                Ok(Step::Pending)
            }
            ChildMessage::User(user) => {
                self.user = Some(user);
                Ok(Step::Pending)
            }
            ChildMessage::Warning(_) if self.warnings.len() == MAX_WARNINGS => {
                Err(protocol_error("too many warnings"))
            }
            ChildMessage::Warning(text) => {
                self.warnings.push(text);
                Ok(Step::Pending)
            }
            ChildMessage::Executing if self.expects_terminal => {
                Err(protocol_error("exec reported before the terminal was sent"))
            }
            ChildMessage::Executing => {
                self.expects_executing = false;
                Ok(Step::Pending)
            }
        }
    }

    fn on_eof(&mut self) -> Result<Step> {
        if self.expects_executing {
            return Err(Error::internal(
                "the container's init process was killed before it could execute the command (out of memory?)",
            ));
        }
        Ok(Step::Executed {
            terminal: self.terminal.take(),
            warnings: std::mem::take(&mut self.warnings),
        })
    }
}

fn protocol_error(reason: &str) -> Error {
    Error::internal(format!("start handshake failed: {reason}"))
}

/// The child's end of the handshake socket.
#[derive(Debug)]
pub(crate) struct Channel {
    socket: OwnedFd,
}

impl Channel {
    pub(crate) fn new(socket: OwnedFd) -> Self {
        Self { socket }
    }

    /// Sends a message without descriptors.
    pub(crate) fn send(&self, message: &ChildMessage) -> Result<()> {
        wire::send(&self.socket, message, &[])
    }

    pub(crate) fn send_user(&self, identity: &Identity) -> Result<()> {
        if identity.groups.len() > MAX_REPORTED_GROUPS {
            return Ok(());
        }
        self.send(&ChildMessage::User(UserIds {
            uid: identity.uid,
            gid: identity.gid,
            groups: identity.groups.clone(),
        }))
    }

    pub(crate) fn warn(&self, error: &Error) -> Result<()> {
        let text = wire::truncate_warnings(&[error.to_string()]).remove(0);
        self.send(&ChildMessage::Warning(text))
    }

    pub(crate) fn send_terminal(&self, terminal: &OwnedFd) -> Result<()> {
        use std::os::fd::AsFd;
        wire::send(&self.socket, &ChildMessage::Terminal, &[terminal.as_fd()])
    }

    pub(crate) fn send_root(&self, root: BorrowedFd<'_>) -> Result<()> {
        wire::send(&self.socket, &ChildMessage::Root, &[root])
    }

    /// Waits for the shim's next message, which must be `expected`.
    pub(crate) fn expect(&self, expected: ParentMessage) -> Result<()> {
        let Some(packet) = wire::receive(&self.socket)? else {
            return Err(Error::unavailable("the shim aborted the start"));
        };
        match packet.parse::<ParentMessage>()? == expected {
            true => Ok(()),
            false => Err(protocol_error("unexpected message from the shim")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EOF: Option<ChildMessage> = None;

    fn fd() -> OwnedFd {
        wire::socket_pair().unwrap().0
    }

    fn warning() -> Option<ChildMessage> {
        Some(ChildMessage::Warning("w".into()))
    }

    fn failed() -> Option<ChildMessage> {
        let error = Error::not_found("no such file or directory").within("exec `x`");
        Some(ChildMessage::Failed(WireError::from(&error)))
    }

    /// Feeds `sequence` to a handshake, attaching descriptors where required, and describes the outcome.
    fn run(terminal: bool, sequence: Vec<Option<ChildMessage>>) -> String {
        let mut handshake = Handshake::new(terminal);
        let mut last = String::new();
        for message in sequence {
            let fds = match message {
                Some(ChildMessage::Terminal) => vec![fd()],
                _ => Vec::new(),
            };
            last = match handshake.step(message, fds) {
                Ok(Step::Pending | Step::Mounted) => "open".into(),
                Ok(Step::Executed { terminal, warnings }) => format!(
                    "executed, terminal: {}, warnings: {}",
                    terminal.is_some(),
                    warnings.len()
                ),
                Err(error) => return error.to_string(),
            };
        }
        last
    }

    #[test]
    fn accepts_valid_sequences() {
        let executing = || Some(ChildMessage::Executing);
        let terminal = || Some(ChildMessage::Terminal);
        for (has_terminal, sequence, outcome) in [
            (
                false,
                vec![executing(), EOF],
                "executed, terminal: false, warnings: 0",
            ),
            (
                true,
                vec![terminal(), executing(), EOF],
                "executed, terminal: true, warnings: 0",
            ),
            (
                true,
                vec![warning(), terminal(), warning(), executing(), EOF],
                "executed, terminal: true, warnings: 2",
            ),
            (false, vec![failed()], "exec `x`: no such file or directory"),
            (true, vec![failed()], "exec `x`: no such file or directory"),
            (
                false,
                vec![executing(), failed()],
                "exec `x`: no such file or directory",
            ),
            (false, vec![warning()], "open"),
        ] {
            assert_eq!(run(has_terminal, sequence), outcome);
        }
    }

    #[test]
    fn rejects_invalid_sequences() {
        let executing = || Some(ChildMessage::Executing);
        let terminal = || Some(ChildMessage::Terminal);
        for (has_terminal, sequence, text) in [
            (false, vec![EOF], "was killed"),
            (true, vec![terminal(), EOF], "was killed"),
            (true, vec![executing()], "before the terminal"),
            (false, vec![terminal()], "unexpected terminal"),
            (true, vec![terminal(), terminal()], "unexpected terminal"),
            (false, vec![executing(), executing()], "after the final"),
            (false, vec![executing(), warning()], "after the final"),
            (
                true,
                vec![terminal(), executing(), terminal()],
                "after the final",
            ),
            (false, vec![warning(); MAX_WARNINGS + 1], "too many"),
        ] {
            let outcome = run(has_terminal, sequence);
            assert!(outcome.contains(text), "{outcome} instead of {text}");
        }
    }

    #[test]
    fn rejects_wrong_descriptor_count() {
        let none = Vec::new();
        assert!(
            Handshake::new(true)
                .step(Some(ChildMessage::Terminal), none)
                .is_err()
        );
        let two = vec![fd(), fd()];
        assert!(
            Handshake::new(true)
                .step(Some(ChildMessage::Terminal), two)
                .is_err()
        );
        let one = vec![fd()];
        assert!(
            Handshake::new(false)
                .step(Some(ChildMessage::Executing), one)
                .is_err()
        );
    }

    #[test]
    fn child_rejects_unexpected_messages() {
        let (shim, child) = wire::socket_pair().unwrap();
        let channel = Channel::new(child);
        wire::send(&shim, &ParentMessage::Created, &[]).unwrap();
        wire::send(&shim, &ChildMessage::Executing, &[]).unwrap();
        channel.expect(ParentMessage::Created).unwrap();
        assert!(channel.expect(ParentMessage::Created).is_err());
        drop(shim);
        assert!(channel.expect(ParentMessage::Created).is_err());
    }
}
