//! The daemon's handle to the launcher process, which it replaces if that dies or stalls.
//!
//! The launcher runs the orc binary from a detached read-only mount, so a container cannot overwrite the
//! binary through `/proc/PID/exe` of a process that is entering it (CVE-2019-5736). The launcher inherits
//! only one end of a socket, as its stdin.

pub(crate) mod process;

use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use orc_base::{Context, Error, Result};
use orc_linux::userns::in_user_namespace;
use parking_lot::Mutex;
use rustix::fs::CWD;
use rustix::io::Errno;
use rustix::mount::OpenTreeFlags;
use rustix::net::SendFlags;

use crate::cgroup::Cgroup;
use crate::shim::control::ShimConnection;
use crate::shim::wire::{self, Report, ShimRequest};
use crate::sys::linux::{MountAttributes, mount_setattr};

/// A launcher that has work, and for this long accepts none of it, has stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause while the launcher's socket is full.
const BUSY_RETRY_INTERVAL: Duration = Duration::from_millis(2);
/// A launcher that is dying can still take a request from the one before it.
const MAX_ATTEMPTS: u32 = 3;

/// Keeps a launcher running: one that has died or stalled is replaced, and gets the requests again.
#[derive(Debug)]
pub(crate) struct Launchers {
    cgroup_parent: String,
    exe: Option<PathBuf>,
    current: Mutex<Current>,
}

#[derive(Debug)]
struct Current {
    launcher: Launcher,
    /// The cgroup of the launcher and its shims, if not the daemon's.
    cgroup: Option<Cgroup>,
    /// Counts the answers and the replacements.
    progress: u64,
}

impl Launchers {
    /// Starts a launcher from the current binary, or from `exe`.
    pub(crate) fn new(cgroup_parent: &str, exe: Option<&Path>) -> Result<Self> {
        Ok(Self {
            cgroup_parent: cgroup_parent.to_owned(),
            exe: exe.map(Path::to_owned),
            current: Mutex::new(Current {
                launcher: Launcher::spawn(cgroup_parent, exe)?,
                cgroup: None,
                progress: 0,
            }),
        })
    }

    /// Moves the launcher, and so the shims that it forks later, into `cgroup`.
    pub(crate) fn move_to(&self, cgroup: Cgroup) -> Result<()> {
        let mut current = self.current.lock();
        let pid = current.launcher.child.id();
        current.cgroup.insert(cgroup).add_process(pid)
    }

    pub(crate) fn cgroup(&self) -> Option<Cgroup> {
        self.current.lock().cgroup.clone()
    }

    /// Sends a start request, or a ping if `request` is empty, and returns once it was accepted. The shim finds the
    /// sockets of `clients` before it reads any output.
    ///
    /// Repeating the request is safe: EOF before [`Report::Accepted`] shows that no shim has acted on it.
    pub(crate) async fn submit(
        &self,
        request: &[BorrowedFd<'_>],
        clients: &[OwnedFd],
    ) -> Result<ShimConnection> {
        for _ in 0..MAX_ATTEMPTS {
            let (daemon_end, shim_end) = wire::socket_pair()?;
            let control = ShimConnection::new(daemon_end)?;
            for client in clients {
                control.send(ShimRequest::Attach, &[client.as_fd()]).await?;
            }
            let answered = async {
                while !self.send(&[&[shim_end.as_fd()], request].concat())? {
                    tokio::time::sleep(BUSY_RETRY_INTERVAL).await;
                }
                drop(shim_end);
                control.receive().await
            };
            let answer = tokio::select! {
                biased;
                answer = answered => answer?,
                error = self.replace_when_stalled() => return Err(error),
            };
            if let Some((report, _)) = answer {
                self.current.lock().progress += 1;
                return match report {
                    Report::Failed(error) => Err(error.into()),
                    _ => Ok(control),
                };
            }
        }
        Err(Error::unavailable("the launcher keeps exiting or stalling"))
    }

    /// Returns false if the socket is full.
    fn send(&self, fds: &[BorrowedFd<'_>]) -> Result<bool> {
        let mut current = self.current.lock();
        let mut sent = current.launcher.send(fds);
        if let Err(Errno::PIPE | Errno::CONNRESET) = sent {
            tracing::warn!("the launcher exited unexpectedly; restarting it");
            self.replace(&mut current)?;
            sent = current.launcher.send(fds);
        }
        match sent {
            Err(Errno::AGAIN) => Ok(false),
            other => other
                .map(|()| true)
                .context(|| "send a request to the launcher"),
        }
    }

    /// Runs while a request waits, and returns only if it cannot start a launcher.
    async fn replace_when_stalled(&self) -> Error {
        loop {
            let before = self.current.lock().progress;
            tokio::time::sleep(STALL_TIMEOUT).await;
            let mut current = self.current.lock();
            if current.progress == before {
                tracing::warn!("the launcher is not responding; replacing it");
                if let Err(error) = self.replace(&mut current) {
                    return error;
                }
            }
        }
    }

    fn replace(&self, current: &mut Current) -> Result<()> {
        let next = Launcher::spawn(&self.cgroup_parent, self.exe.as_deref())?;
        if let Some(cgroup) = &current.cgroup {
            cgroup.add_process(next.child.id())?;
        }
        let previous = std::mem::replace(&mut current.launcher, next);
        current.progress += 1;
        // It may be in uninterruptible sleep.
        tokio::task::spawn_blocking(move || drop(previous));
        Ok(())
    }
}

/// A running launcher. It exits when this is dropped or the daemon exits.
#[derive(Debug)]
struct Launcher {
    socket: OwnedFd,
    child: Child,
}

impl Launcher {
    fn spawn(cgroup_parent: &str, exe: Option<&Path>) -> Result<Self> {
        let binary = readonly_binary(exe)?;
        let (socket, launcher_end) = wire::socket_pair()?;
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
        Ok(Self { socket, child })
    }

    fn send(&self, fds: &[BorrowedFd<'_>]) -> Result<(), Errno> {
        wire::send_packet(&self.socket, b"order", fds, SendFlags::DONTWAIT)
    }
}

impl Drop for Launcher {
    fn drop(&mut self) {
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
