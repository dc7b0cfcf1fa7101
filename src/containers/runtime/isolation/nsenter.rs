//! Runs a command in a running container's namespaces and cgroups, like nsenter(1).
//!
//! The process is a child of the caller and keeps the caller's stdio, terminal and privileges, so use this
//! only for trusted containers. For all others use [`Runtime::exec`](crate::Runtime::exec), which applies the
//! container's confinement and has a shim.
//!
//! The process is killed when the container exits, and the container cannot finish exiting until the caller
//! has reaped it.
//!
//! Namespaces are per thread, so the command is spawned from a throwaway thread.

use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::process::{Child, Command};

use orc_base::{Context, Error, Kind, Result};
use rustix::io::Errno;
use rustix::thread::{ThreadNameSpaceType, move_into_thread_name_spaces};

use crate::cgroup::Cgroup;
use crate::shim::handle::ShimHandle;
use crate::sys::linux;

/// Starts `command` in a container and its `cgroup`. The working directory is `directory` if the container
/// has it, or else `/`. The executable is looked up in the container. Blocks.
pub fn start(
    shim: &ShimHandle,
    cgroup: &Cgroup,
    directory: &Path,
    command: &mut Command,
) -> Result<Child> {
    let pidfd = shim.pidfd().as_fd();
    let mut child = std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("visit".into());
        let thread = thread.spawn_scoped(scope, || {
            cgroup
                .add_current_thread()
                .map_err(|error| match error.kind() {
                    Kind::NotFound => not_running(),
                    _ => error,
                })?;
            enter(pidfd)?;
            // On failure the thread stays in the container's root directory.
            let _ = rustix::process::chdir(directory);
            let program = command.get_program().to_owned();
            command
                .spawn()
                .context(|| format!("start `{}`", program.display()))
        })?;
        thread.join().map_err(|_| {
            Error::internal("the thread that joins the container's namespaces panicked")
        })?
    })?;
    let leaf = cgroup.for_exec(pidfd);
    leaf.and_then(|leaf| leaf.move_to_unified(child.id()))
        .inspect_err(|_| {
            let _ = child.kill();
            let _ = child.wait();
        })?;
    Ok(child)
}

fn enter(pidfd: BorrowedFd<'_>) -> Result<()> {
    linux::unshare_root_of_thread()?;
    let all = ThreadNameSpaceType::PROCESS_ID
        | ThreadNameSpaceType::MOUNT
        | ThreadNameSpaceType::NETWORK
        | ThreadNameSpaceType::INTER_PROCESS_COMMUNICATION
        | ThreadNameSpaceType::HOST_NAME_AND_NIS_DOMAIN_NAME
        | ThreadNameSpaceType::CONTROL_GROUP;
    match move_into_thread_name_spaces(pidfd, all) {
        Err(Errno::SRCH) => Err(not_running()),
        other => other.context(|| "join the container's namespaces"),
    }
}

fn not_running() -> Error {
    Error::conflict("the container is not running")
}
