//! The launcher process: waits for start requests and forks a shim for each.
//!
//! It is small and single-threaded, so forking is cheap and ordinary code is safe to run afterwards. State
//! that all shims share is computed once, before the first fork. The launcher does not track its shims, and
//! they outlive it.

use orc_base::{Error, Result};
use rustix::process::DumpableBehavior;

use crate::cgroup::Layout;
use crate::seccomp::Filter;
use crate::shim::task::{Shared, Task};
use crate::shim::wire::{self, Packet, Report, WireError};
use crate::sys::linux::{self, SingleThreaded};

/// The variable that tells a rootless launcher which cgroups are delegated.
pub(super) const CGROUP_PARENT_ENV: &str = "CGROUP_PARENT";

/// The entry point of `orc launcher`. Call it first in `main`, before any thread is started or file opened.
/// Returns the exit code.
pub fn run_launcher() -> i32 {
    match serve() {
        Ok(()) => 0,
        Err(error) => {
            eprintln!("orc launcher: {error}");
            1
        }
    }
}

fn serve() -> Result<()> {
    let single_threaded = SingleThreaded::verify()?;
    linux::close_from(&single_threaded, 3)?;
    let socket = linux::take_stdin()?;
    daemonize()?;
    let shared = Shared {
        layout: Layout::for_parent(&std::env::var(CGROUP_PARENT_ENV).unwrap_or_default())?,
        filter: Filter::default_profile(),
    };
    while let Some(packet) = wire::receive(&socket)? {
        if let Some(task) = fork_shim(&single_threaded, packet) {
            // Otherwise the daemon could not detect that the launcher has died.
            drop(socket);
            crate::shim::run(&single_threaded, &shared, task);
        }
    }
    Ok(())
}

/// Detaches from the terminal and makes the process non-dumpable, so that containers cannot inspect it.
fn daemonize() -> Result<()> {
    // Fails only if the process is already a group leader, which is sufficient.
    let _ = rustix::process::setsid();
    rustix::process::chdir("/")?;
    crate::sys::process_state::reset_oom_score();
    rustix::process::set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    // A huge page would raise each shim's memory use to 2 MiB.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    let _ = rustix::thread::set_name(c"orc-launcher");
    crate::process::disposition::ignore()?;
    // Let the kernel reap exited shims.
    linux::ignore_signal(libc::SIGCHLD);
    Ok(())
}

/// Returns the task in the forked shim, and `None` in the launcher.
fn fork_shim(single_threaded: &SingleThreaded, packet: Packet) -> Option<Task> {
    let mut fds = packet.fds.into_iter();
    let control = fds.next()?;
    let Some(request) = fds.next() else {
        // A ping.
        let _ = wire::send(&control, &Report::Accepted, &[]);
        return None;
    };
    let task = Task {
        request,
        control,
        extra: fds.next(),
    };
    match linux::fork(single_threaded) {
        Ok(None) => return Some(task),
        Ok(Some(_)) => {}
        Err(errno) => {
            let error = Error::from(errno).within("fork the shim");
            let _ = wire::send(&task.control, &Report::Failed(WireError::from(&error)), &[]);
        }
    }
    None
}
