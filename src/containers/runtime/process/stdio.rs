//! Creates and connects the stdio of a container process.

use std::os::fd::{AsFd, OwnedFd};

use orc_base::{Context, Result};
use rustix::fs::{Mode, OFlags};
use rustix::pipe::PipeFlags;
use rustix::thread::Uid;

use crate::shim::wire::StdioFds;

/// The child's side of stdio.
#[derive(Debug)]
pub(crate) enum ChildStdio {
    /// Standard input, output and error.
    Pipes([OwnedFd; 3]),
    /// The child creates a terminal itself, in its own devpts.
    Terminal,
}

/// The shim's side of stdio.
#[derive(Debug, Default)]
pub(crate) struct ParentStdio {
    pub(crate) stdin: Option<OwnedFd>,
    pub(crate) stdout: Option<OwnedFd>,
    pub(crate) stderr: Option<OwnedFd>,
    pub(crate) terminal: Option<OwnedFd>,
}

/// Creates both sides. Unless it is requested, stdin is `/dev/null`.
pub(crate) fn open(terminal: bool, stdin: bool) -> Result<(ChildStdio, ParentStdio)> {
    if terminal {
        return Ok((ChildStdio::Terminal, ParentStdio::default()));
    }
    let mut parent = ParentStdio::default();
    let input = match stdin {
        true => {
            let (read, write) = pipe()?;
            parent.stdin = Some(write);
            read
        }
        false => null()?,
    };
    let ((read_stdout, stdout), (read_stderr, stderr)) = (pipe()?, pipe()?);
    (parent.stdout, parent.stderr) = (Some(read_stdout), Some(read_stderr));
    Ok((ChildStdio::Pipes([input, stdout, stderr]), parent))
}

impl ParentStdio {
    /// The descriptors that the shim reads from.
    pub(crate) fn outputs(&self) -> impl Iterator<Item = &OwnedFd> {
        [&self.terminal, &self.stdout, &self.stderr]
            .into_iter()
            .flatten()
    }

    /// The descriptors to send to the daemon, and their layout.
    pub(crate) fn fds_to_send(&self) -> (StdioFds, Vec<&OwnedFd>) {
        let fds = [&self.terminal, &self.stdin, &self.stdout, &self.stderr];
        let fds: Vec<&OwnedFd> = fds.into_iter().flatten().collect();
        let kind = match (&self.terminal, &self.stdin, &self.stdout) {
            (Some(_), _, _) => StdioFds::Terminal,
            (None, Some(_), None) => StdioFds::Input,
            (None, None, Some(_)) => StdioFds::Output,
            (None, Some(_), Some(_)) => StdioFds::InputOutput,
            (None, None, None) => StdioFds::Nothing,
        };
        (kind, fds)
    }
}

/// Called in the child: installs its side as descriptors 0, 1 and 2, and chowns them to `uid` so that the
/// user can reopen them through `/dev/stdout`.
pub(crate) fn connect(side: &ChildStdio, terminal: Option<&OwnedFd>, uid: u32) -> Result<()> {
    let [input, output, error] = match (side, terminal) {
        (ChildStdio::Pipes([input, output, error]), _) => [input, output, error],
        (ChildStdio::Terminal, Some(peer)) => {
            crate::process::terminal::set_controlling(peer)?;
            [peer, peer, peer]
        }
        (ChildStdio::Terminal, None) => {
            return Err(orc_base::Error::internal("the terminal was not created"));
        }
    };
    let connect = || {
        rustix::stdio::dup2_stdin(input)?;
        rustix::stdio::dup2_stdout(output)?;
        rustix::stdio::dup2_stderr(error)
    };
    connect().context(|| "connect stdio")?;
    if uid == 0 {
        return Ok(());
    }
    for fd in [input, output, error] {
        // `/dev/null` is already accessible to all users.
        if !is_device(fd)? || terminal.is_some() {
            rustix::fs::fchown(fd, Some(Uid::from_raw(uid)), None)
                .context(|| "chown stdio to the container user")?;
        }
    }
    Ok(())
}

pub(crate) fn is_device(fd: impl AsFd) -> Result<bool> {
    let stat = rustix::fs::fstat(fd)?;
    Ok(rustix::fs::FileType::from_raw_mode(stat.st_mode) == rustix::fs::FileType::CharacterDevice)
}

pub(crate) fn set_nonblocking(fd: impl AsFd) -> Result<()> {
    let set = || {
        let flags = rustix::fs::fcntl_getfl(&fd)?;
        rustix::fs::fcntl_setfl(&fd, flags | OFlags::NONBLOCK)
    };
    set().context(|| "set a pipe to non-blocking")
}

fn pipe() -> Result<(OwnedFd, OwnedFd)> {
    rustix::pipe::pipe_with(PipeFlags::CLOEXEC).context(|| "create a pipe")
}

fn null() -> Result<OwnedFd> {
    rustix::fs::open("/dev/null", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())
        .context(|| "open /dev/null")
}
