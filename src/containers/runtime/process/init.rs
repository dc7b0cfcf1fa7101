//! The built-in init (`init: true`): runs the command as its child, forwards signals to it, reaps orphans,
//! and exits with the command's exit code.
//!
//! Init is a fork of the runtime rather than an executed file, so no image has to provide it and no container
//! can open or replace it. It holds only descriptors 0, 1 and 2.

use std::convert::Infallible;
use std::os::fd::RawFd;

use orc_base::{Context, Result};
use rustix::io::Errno;
use rustix::process::{Pid, WaitOptions, WaitStatus};

use crate::sys::linux::{self, SingleThreaded};

const FIRST_NON_STDIO_FD: RawFd = 3;

/// Forks. The child calls `exec`, and this process supervises it until it exits.
pub(crate) fn with_child(
    single_threaded: &SingleThreaded,
    terminal: bool,
    exec: impl FnOnce() -> Result<Infallible>,
) -> Result<Infallible> {
    // Block signals so that none is lost between the fork and the loop.
    linux::block_signals();
    match linux::fork(single_threaded).context(|| "fork the container process")? {
        None => {
            create_process_group(terminal)?;
            exec()
        }
        Some(child) => {
            let _ = linux::close_from(single_threaded, FIRST_NON_STDIO_FD);
            linux::exit(supervise(child))
        }
    }
}

/// Reaps orphans and ignores all signals, serving as the equivalent of Kubernetes' `pause`.
pub(crate) fn pause(single_threaded: &SingleThreaded) -> ! {
    linux::block_signals();
    let _ = rustix::thread::set_name(c"pause");
    let _ = linux::close_from(single_threaded, FIRST_NON_STDIO_FD);
    loop {
        let _ = linux::wait_for_signal();
        while let Ok(Some(_)) = rustix::process::wait(WaitOptions::NOHANG) {}
    }
}

/// Gives the command its own process group, so that it receives terminal signals only once.
fn create_process_group(terminal: bool) -> Result<()> {
    let create = || {
        rustix::process::setpgid(None, None)?;
        match terminal {
            // A background process may do this while SIGTTOU is blocked.
            true => rustix::termios::tcsetpgrp(rustix::stdio::stdin(), rustix::process::getpgrp()),
            false => Ok(()),
        }
    };
    create().context(|| "create a process group for the container process")
}

fn supervise(child: Pid) -> i32 {
    loop {
        match linux::wait_for_signal() {
            Ok(libc::SIGCHLD) => {
                if let Some(code) = reap(child) {
                    return code;
                }
            }
            Ok(signal) => {
                let _ = linux::kill(child, signal);
            }
            Err(_) => {}
        }
    }
}

/// Reaps all exited children. Returns the exit code of `child` if it is among them.
fn reap(child: Pid) -> Option<i32> {
    let mut code = None;
    loop {
        match rustix::process::wait(WaitOptions::NOHANG) {
            Ok(Some((pid, status))) if pid == child => code = Some(exit_code(status)),
            Ok(Some(_)) | Err(Errno::INTR) => {}
            Ok(None) | Err(_) => return code,
        }
    }
}

/// As in shells, a process killed by a signal has exit code 128 + the signal.
pub(crate) fn exit_code(status: WaitStatus) -> i32 {
    match status.terminating_signal() {
        Some(signal) => 128 + signal,
        None => status.exit_status().unwrap_or(0),
    }
}
