//! The daemon's handle to an exec process in a running container.

use std::os::fd::OwnedFd;

use orc_base::{Error, Result};
use tokio::sync::watch;

use crate::process::terminal::resize;
use crate::shim::control::{ShimConnection, send_signal};
use crate::shim::wire::{Report, StdioFds};

/// Reported if the shim disappears: the same code as for SIGKILL.
const SHIM_LOST_EXIT_CODE: i32 = 128 + crate::signal::KILL;

/// A running exec. Dropping it does not kill the process, but closes the pipes held here.
#[derive(Debug)]
pub struct Exec {
    pid: i32,
    pidfd: OwnedFd,
    /// The write end of stdin, if requested.
    pub stdin: Option<OwnedFd>,
    /// The read end of stdout. `None` with a terminal.
    pub stdout: Option<OwnedFd>,
    /// The read end of stderr. `None` with a terminal.
    pub stderr: Option<OwnedFd>,
    /// The master side of the terminal.
    pub terminal: Option<OwnedFd>,
    exit: watch::Receiver<Option<i32>>,
    watcher: tokio::task::AbortHandle,
}

impl Exec {
    pub(crate) fn new(
        control: ShimConnection,
        pid: i32,
        stdio: StdioFds,
        fds: Vec<OwnedFd>,
    ) -> Result<Self> {
        let (pidfd, mut fds) = stdio.split(fds)?;
        let (sender, exit) = watch::channel(None);
        let watcher = tokio::spawn(watch(control, sender)).abort_handle();
        let mut exec = Self {
            pid,
            pidfd,
            stdin: None,
            stdout: None,
            stderr: None,
            terminal: None,
            exit,
            watcher,
        };
        if stdio == StdioFds::Terminal {
            exec.terminal = fds.next();
            return Ok(exec);
        }
        if matches!(stdio, StdioFds::Input | StdioFds::InputOutput) {
            exec.stdin = fds.next();
        }
        exec.stdout = fds.next();
        exec.stderr = fds.next();
        Ok(exec)
    }

    /// The PID on the host.
    pub fn pid(&self) -> i32 {
        self.pid
    }

    /// Sends a signal. Fails with [`Kind::NotFound`](orc_base::Kind) if the process has exited.
    pub fn signal(&self, signal: i32) -> Result<()> {
        send_signal(&self.pidfd, signal)
    }

    /// Sets the size of the terminal.
    pub fn resize(&self, rows: u16, cols: u16) -> Result<()> {
        let terminal = self.terminal.as_ref();
        let terminal = terminal.ok_or_else(|| Error::conflict("the exec has no TTY"))?;
        resize(terminal, rows, cols)
    }

    /// Waits for the process and returns its exit code, or 128 + the signal that killed it. Any number of
    /// callers may wait.
    pub async fn wait(&self) -> i32 {
        let mut exit = self.exit.clone();
        let exited = exit.wait_for(Option::is_some).await.map(|code| *code);
        match exited {
            Ok(code) => code.expect("the exit code is set after the wait"),
            Err(_) => std::future::pending().await,
        }
    }
}

impl Drop for Exec {
    fn drop(&mut self) {
        self.watcher.abort();
    }
}

async fn watch(control: ShimConnection, exit: watch::Sender<Option<i32>>) {
    let code = loop {
        match control.receive().await {
            Ok(Some((Report::Exited(exited), _))) => break exited.code,
            Ok(Some(_)) => {}
            Ok(None) | Err(_) => break SHIM_LOST_EXIT_CODE,
        }
    };
    exit.send_replace(Some(code));
}
