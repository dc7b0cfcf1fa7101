//! The daemon's handle to a running container.
//!
//! This is a connection to the container's shim process (see [`crate::shim`]). It can be dropped and
//! re-established at any time without affecting the container.

use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use orc_base::{Clock, Context, Error, Kind, Result};
use orc_host::container::UserIds;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::cgroup::Layout;
use crate::shim::attachment::Attachment;
use crate::shim::control::{ShimConnection, Started, duplicate, send_signal};
use crate::shim::stall::Process;
use crate::shim::state::StateDir;
use crate::shim::wire::{Report, ShimRequest, StdioFds};
use crate::spec::Exit;

/// How long to wait for a container to exit after it is killed because its shim died.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection to the shim of a running container.
#[derive(Debug)]
pub struct ShimHandle {
    pid: i32,
    user: Option<UserIds>,
    can_attach: bool,
    state: StateDir,
    pidfd: Arc<OwnedFd>,
    terminal: Option<OwnedFd>,
    stdin: Mutex<Option<OwnedFd>>,
    control: Arc<ShimConnection>,
    exit: watch::Receiver<Option<Exit>>,
    lost: Arc<AtomicBool>,
    watcher: tokio::task::AbortHandle,
}

impl ShimHandle {
    /// Builds the handle from the shim's first report.
    pub(crate) fn new(started: Started, state: StateDir) -> Result<Self> {
        let Started {
            control,
            pid,
            user,
            can_attach,
            stdio,
            fds,
        } = started;
        let (pidfd, mut fds) = stdio.split(fds)?;
        let pidfd = Arc::new(pidfd);
        let (mut terminal, mut stdin) = (None, None);
        match stdio {
            StdioFds::Terminal => terminal = fds.next(),
            StdioFds::Input => stdin = fds.next(),
            StdioFds::Nothing | StdioFds::Output | StdioFds::InputOutput => {}
        }
        let control = Arc::new(control);
        let (sender, exit) = watch::channel(None);
        let lost = Arc::default();
        let watcher = tokio::spawn(watch_exit(
            Arc::clone(&control),
            Arc::clone(&pidfd),
            state.clone(),
            sender,
            Arc::clone(&lost),
        ));
        Ok(Self {
            pid,
            user,
            can_attach,
            state,
            pidfd,
            terminal,
            stdin: Mutex::new(stdin),
            control,
            exit,
            lost,
            watcher: watcher.abort_handle(),
        })
    }

    /// The PID of the container's first process, for display and for `/proc` paths. Send signals with
    /// [`ShimHandle::signal`], which is safe against PID reuse.
    pub fn pid(&self) -> i32 {
        self.pid
    }

    /// The IDs of the first process. Unknown with another OCI runtime, and under a shim of 0.3.0 or older.
    pub fn user(&self) -> Option<&UserIds> {
        self.user.as_ref()
    }

    /// Waits for the container to exit. Any number of callers may wait, even after the exit.
    pub async fn wait(&self) -> Exit {
        let mut exit = self.exit.clone();
        let status = exit.wait_for(Option::is_some).await.map(|exit| *exit);
        match status {
            Ok(exit) => exit.expect("the exit status is set after the wait"),
            // Happens only when the tokio runtime shuts down and drops the watcher.
            Err(_) => std::future::pending().await,
        }
    }

    /// The exit status, if the container has exited.
    pub fn exit_status(&self) -> Option<Exit> {
        *self.exit.borrow()
    }

    /// Whether the container was killed because its shim had died.
    pub fn was_lost(&self) -> bool {
        self.lost.load(Ordering::Relaxed)
    }

    /// Signals the first process. Fails with [`Kind::NotFound`](orc_base::Kind) if it has exited.
    pub fn signal(&self, signal: i32) -> Result<()> {
        send_signal(&self.pidfd, signal)
    }

    /// The first process.
    pub fn process(&self) -> Process {
        Process(Arc::clone(&self.pidfd))
    }

    /// Returns all output that is written after this call, or `None` under a shim of 0.4.0 or older.
    pub async fn attach(&self) -> Result<Option<Attachment>> {
        if !self.can_attach {
            return Ok(None);
        }
        let (attachment, socket) = Attachment::new()?;
        let fds = [socket.as_fd()];
        match self.control.send(ShimRequest::Attach, &fds).await {
            // A shim that has exited has no more output.
            Err(error) if error.kind() != Kind::Unavailable => Err(error),
            _ => Ok(Some(attachment)),
        }
    }

    /// A duplicate of the write end of stdin, or of the terminal. `None` if the container has neither or
    /// stdin was closed.
    pub async fn stdin(&self) -> Result<Option<OwnedFd>> {
        let stdin = self.stdin.lock();
        let fd = self.terminal.as_ref().or(stdin.as_ref());
        fd.map(duplicate).transpose().context(|| "duplicate stdin")
    }

    /// Closes stdin. The container sees EOF once all duplicates are closed too. Does nothing for a terminal.
    pub async fn close_stdin(&self) -> Result<()> {
        let stdin = self.stdin.lock().take();
        match stdin {
            Some(_) => self.control.send(ShimRequest::CloseStdin, &[]).await,
            None => Ok(()),
        }
    }

    /// Resizes the terminal, which sends SIGWINCH to the process.
    pub fn resize(&self, rows: u16, cols: u16) -> Result<()> {
        let terminal = self.terminal.as_ref();
        let terminal = terminal.ok_or_else(|| Error::conflict("the container has no TTY"))?;
        crate::process::terminal::resize(terminal, rows, cols)
    }

    /// The path of one of the container's namespaces (`net`, `ipc`, `pid`, `uts`, `mnt`, `cgroup`), valid
    /// while it runs.
    pub fn namespace_path(&self, name: &str) -> PathBuf {
        Path::new("/proc")
            .join(self.pid.to_string())
            .join("ns")
            .join(name)
    }

    pub(crate) fn state_dir(&self) -> &std::path::Path {
        self.state.path()
    }

    pub(crate) fn pidfd(&self) -> &OwnedFd {
        &self.pidfd
    }
}

impl Drop for ShimHandle {
    fn drop(&mut self) {
        self.watcher.abort();
    }
}

/// Waits for the exit report. If the shim dies without sending one, the container can no longer be supervised
/// and is killed.
async fn watch_exit(
    control: Arc<ShimConnection>,
    pidfd: Arc<OwnedFd>,
    state: StateDir,
    exit: watch::Sender<Option<Exit>>,
    was_lost: Arc<AtomicBool>,
) {
    let status = loop {
        match control.receive().await {
            Ok(Some((Report::Exited(status), _))) => break Some(status),
            Ok(Some(_)) => {}
            Ok(None) | Err(_) => break None,
        }
    };
    let status = match status.or_else(|| state.load_exit().ok().flatten()) {
        Some(status) => status,
        None => {
            was_lost.store(true, Ordering::Relaxed);
            handle_lost_shim(&Process(pidfd), state).await
        }
    };
    exit.send_replace(Some(status));
}

/// Kills the container, and then records its exit and cleans up in place of the shim.
async fn handle_lost_shim(process: &Process, state: StateDir) -> Exit {
    tracing::warn!(
        "the shim of {} exited unexpectedly; killing its container",
        state.path().display()
    );
    let _ = process.signal(crate::signal::KILL);
    let _ = tokio::time::timeout(KILL_TIMEOUT, process.exited()).await;
    let exit = Exit {
        code: 128 + crate::signal::KILL,
        oom_killed: false,
        cpu_ns: None,
        at: orc_base::clock::SystemClock.now(),
    };
    let clean_up = move || -> Result<()> {
        state.save_exit(&exit)?;
        state.clean_up(&Layout::detect()?)
    };
    let cleaned = tokio::task::spawn_blocking(clean_up).await;
    if let Ok(Err(error)) = cleaned {
        tracing::warn!("clean up after the shim exited: {error}");
    }
    exit
}
