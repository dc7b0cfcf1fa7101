//! The daemon's handle to the launcher process.
//!
//! The launcher runs the orc binary from a detached read-only mount, so a container cannot overwrite the
//! binary through `/proc/PID/exe` of a process that is entering it (CVE-2019-5736). The launcher inherits
//! only one end of a socket, as its stdin.

pub(crate) mod process;

use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use orc_base::{Context, Result};
use orc_linux::userns::in_user_namespace;
use rustix::fs::CWD;
use rustix::io::Errno;
use rustix::mount::OpenTreeFlags;
use rustix::net::SendFlags;

use crate::cgroup::Cgroup;
use crate::shim::wire;
use crate::sys::linux::{MountAttributes, mount_setattr};

/// How long to wait for a busy launcher to accept a start request.
const BUSY_TIMEOUT: Duration = Duration::from_secs(10);
const BUSY_RETRY_INTERVAL: Duration = Duration::from_millis(2);

/// A running launcher. It exits when this is dropped or the daemon exits.
#[derive(Debug)]
pub(crate) struct Launcher {
    socket: Option<OwnedFd>,
    child: Child,
    cgroup_parent: String,
    /// The cgroup of the launcher and its shims, if not the daemon's.
    pub(crate) cgroup: Option<Cgroup>,
}

impl Launcher {
    /// Starts a launcher from the current binary, or from `exe`.
    pub(crate) fn spawn(cgroup_parent: &str, exe: Option<&Path>) -> Result<Self> {
        let binary = readonly_binary(exe)?;
        let (daemon_end, launcher_end) = wire::socket_pair()?;
        let child = Command::new(format!("/proc/self/fd/{}", binary.as_raw_fd()))
            .arg0("orc")
            .arg("launcher")
            .env_clear()
            .envs(orc_base::clock::offset_variable())
            .envs(in_user_namespace().then_some((process::CGROUP_PARENT_ENV, cgroup_parent)))
            .current_dir("/")
            .stdin(Stdio::from(launcher_end))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .context(|| "start the launcher")?;
        Ok(Self {
            socket: Some(daemon_end),
            child,
            cgroup_parent: cgroup_parent.to_owned(),
            cgroup: None,
        })
    }

    /// Moves the launcher, and so the shims that it forks later, into `cgroup`.
    pub(crate) fn move_to(&mut self, cgroup: Cgroup) -> Result<()> {
        self.cgroup.insert(cgroup).add_process(self.child.id())
    }

    /// Sends a start request. If the launcher has died, restarts it and retries once.
    pub(crate) fn submit(&mut self, fds: &[BorrowedFd<'_>], exe: Option<&Path>) -> Result<()> {
        match self.send(fds) {
            Err(Errno::PIPE | Errno::CONNRESET) => {
                tracing::warn!("the launcher exited unexpectedly; restarting it");
                let mut next = Self::spawn(&self.cgroup_parent, exe)?;
                if let Some(cgroup) = &self.cgroup {
                    next.move_to(cgroup.clone())?;
                }
                *self = next;
                self.send(fds)
            }
            other => other,
        }
        .context(|| "send a start request to the launcher")
    }

    pub(crate) fn has_exited(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    fn send(&self, fds: &[BorrowedFd<'_>]) -> Result<(), Errno> {
        let socket = self.socket.as_ref().ok_or(Errno::PIPE)?;
        let started = Instant::now();
        loop {
            match wire::send_packet(socket, b"order", fds, SendFlags::DONTWAIT) {
                Err(Errno::AGAIN) if started.elapsed() < BUSY_TIMEOUT => {
                    std::thread::sleep(BUSY_RETRY_INTERVAL);
                }
                other => return other,
            }
        }
    }
}

impl Drop for Launcher {
    fn drop(&mut self) {
        self.socket = None;
        // Closing the socket makes it exit. Kill it too, in case it hangs.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Starts the current binary, or `exe`, with one argument and the given stdio. The process outlives the
/// daemon.
pub(crate) fn spawn_detached(
    exe: Option<&Path>,
    cgroup: Option<&Cgroup>,
    argument: &str,
    [stdin, stdout, stderr]: [OwnedFd; 3],
) -> Result<()> {
    let binary = readonly_binary(exe)?;
    let mut child = Command::new(format!("/proc/self/fd/{}", binary.as_raw_fd()))
        .arg0("orc")
        .arg(argument)
        .env_clear()
        .current_dir("/")
        .process_group(0)
        .stdin(stdin)
        .stdout(stdout)
        .stderr(stderr)
        .spawn()?;
    let moved = cgroup.map_or(Ok(()), |cgroup| cgroup.add_process(child.id()));
    if moved.is_err() {
        let _ = child.kill();
    }
    std::thread::Builder::new()
        .name("orc-reap".into())
        .spawn(move || child.wait())?;
    moved
}

/// Opens the binary through a detached, read-only bind mount.
fn readonly_binary(exe: Option<&Path>) -> Result<OwnedFd> {
    const READONLY: u64 = libc::MOUNT_ATTR_RDONLY | libc::MOUNT_ATTR_NOSUID;
    let path = exe.unwrap_or(Path::new("/proc/self/exe"));
    let mount = || -> Result<OwnedFd> {
        let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
        let tree = rustix::mount::open_tree(CWD, path, flags)?;
        let readonly = MountAttributes {
            set: READONLY,
            ..MountAttributes::default()
        };
        mount_setattr(tree.as_fd(), readonly)?;
        Ok(tree)
    };
    mount().map_err(|error| {
        let hint = "mount the orc binary read-only (requires root and Linux 5.12 or later)";
        error.within(hint)
    })
}
