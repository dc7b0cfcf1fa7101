//! The state directory of a running container: the shim's socket, the record needed to clean up after a lost
//! shim, and the exit status.
//!
//! It is under the run root, so nothing in it has to survive a reboot.

use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use orc_base::fs::Durability;
use orc_base::{Context, Id, Kind, Result};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
use rustix::process::Pid;
use serde::{Deserialize, Serialize};

use crate::cgroup::{Cgroup, Layout};
use crate::shim::wire::SHIM_FORMAT;
use crate::spec::{Exit, OciRuntime};

const EXIT_FILE: &str = "exit.json";
const RUN_FILE: &str = "run.json";
const SOCKET: &str = "shim.sock";
const MAX_FILE_BYTES: u64 = 64 << 10;
/// The connections to a stalled shim stay in the backlog, even after their daemons have closed them.
const BACKLOG: i32 = 128;

/// The state directory of one container.
#[derive(Debug, Clone)]
pub(crate) struct StateDir(PathBuf);

/// The information needed to clean up a container whose shim has died.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RunRecord {
    pub(crate) cgroup: String,
    /// The external OCI runtime and the container's ID. `None` for the built-in runtime.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) runtime: Option<(OciRuntime, Id)>,
}

/// The PID of any running shim whose state directory is in `state_root`.
pub fn find_shim(state_root: &Path) -> Option<Pid> {
    orc_base::fs::list(state_root)
        .ok()?
        .iter()
        .find_map(|path| {
            let socket = StateDir::new(path).connect().ok()??;
            Some(rustix::net::sockopt::socket_peercred(socket).ok()?.pid)
        })
}

impl StateDir {
    pub(crate) fn new(path: &Path) -> Self {
        Self(path.into())
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// The saved exit status, if any.
    pub(crate) fn load_exit(&self) -> Result<Option<Exit>> {
        self.read(EXIT_FILE)
    }

    pub(crate) fn save_exit(&self, exit: &Exit) -> Result<()> {
        SHIM_FORMAT.write(&self.0.join(EXIT_FILE), exit, Durability::Process)
    }

    pub(crate) fn load_run(&self) -> Result<Option<RunRecord>> {
        self.read(RUN_FILE)
    }

    pub(crate) fn save_run(&self, run: &RunRecord) -> Result<()> {
        SHIM_FORMAT.write(&self.0.join(RUN_FILE), run, Durability::Process)
    }

    /// Removes the files of the container's previous run.
    pub(crate) fn clear(&self) -> Result<()> {
        for name in [EXIT_FILE, RUN_FILE, SOCKET] {
            orc_base::fs::remove_file(&self.0.join(name))?;
        }
        orc_base::fs::remove_leftovers(&self.0)
    }

    /// Kills the processes that a lost shim left behind, waits for them, and removes their cgroup.
    pub(crate) fn clean_up(&self, layout: &Layout) -> Result<()> {
        if let Some(run) = self.load_run()? {
            Cgroup::new(layout, &run.cgroup)?.remove()?;
        }
        self.remove_run_files()
    }

    /// Removes the files that are obsolete after the exit.
    pub(crate) fn remove_run_files(&self) -> Result<()> {
        for name in [RUN_FILE, SOCKET] {
            orc_base::fs::remove_file(&self.0.join(name))?;
        }
        Ok(())
    }

    /// Creates the shim's listening socket. It has mode 0600 from the start, so only its owner can connect.
    pub(crate) fn listen(&self) -> Result<OwnedFd> {
        let socket = socket()?;
        // bind(2) creates the file with the socket's current mode.
        let mode = Mode::RUSR | Mode::WUSR;
        rustix::fs::fchmod(&socket, mode).context(|| "set socket permissions")?;
        self.with_socket_address(SOCKET, |address| rustix::net::bind(&socket, address))
            .and_then(|()| Ok(rustix::net::listen(&socket, BACKLOG)?))
            .context(|| format!("listen on {}", self.0.join(SOCKET).display()))?;
        Ok(socket)
    }

    /// Connects to the shim. Returns `None` if no shim is listening, and fails with `Timeout` if its backlog is full.
    pub(crate) fn connect(&self) -> Result<Option<OwnedFd>> {
        let socket = socket()?;
        rustix::io::ioctl_fionbio(&socket, true)?;
        let connect = |address: &SocketAddrUnix| match rustix::net::connect(&socket, address) {
            Err(Errno::AGAIN) => Err(Errno::TIMEDOUT),
            other => other,
        };
        match self.with_socket_address(SOCKET, connect) {
            Ok(()) => Ok(Some(socket)),
            Err(error) if matches!(error.kind(), Kind::NotFound | Kind::Unavailable) => Ok(None),
            Err(error) => {
                Err(error.within(format!("connect to {}", self.0.join(SOCKET).display())))
            }
        }
    }

    /// Calls `call` with an address that fits the 108-byte limit however long the directory's path is.
    pub(crate) fn with_socket_address(
        &self,
        name: &str,
        call: impl FnOnce(&SocketAddrUnix) -> Result<(), Errno>,
    ) -> Result<()> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let directory = rustix::fs::open(&self.0, flags, Mode::empty())?;
        let number = directory.as_fd().as_raw_fd();
        let address = SocketAddrUnix::new(format!("/proc/self/fd/{number}/{name}"))?;
        Ok(call(&address)?)
    }

    fn read<T: serde::de::DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        SHIM_FORMAT.read(&self.0.join(name), MAX_FILE_BYTES)
    }
}

fn socket() -> Result<OwnedFd> {
    rustix::net::socket_with(
        AddressFamily::UNIX,
        SocketType::SEQPACKET,
        SocketFlags::CLOEXEC,
        None,
    )
    .context(|| "create a socket")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use orc_base::Time;

    use super::*;

    #[test]
    fn socket_is_private_and_supports_long_paths() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("x".repeat(200));
        std::fs::create_dir(&deep).unwrap();
        let state = StateDir::new(&deep);
        assert!(
            state.connect().unwrap().is_none(),
            "connect should return None without a socket file"
        );
        let listener = state.listen().unwrap();
        let mode = deep.join(SOCKET).metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o7777, 0o600);
        assert!(state.connect().unwrap().is_some());
        drop(listener);
        assert!(
            state.connect().unwrap().is_none(),
            "connect should return None without a listener"
        );
        state.clear().unwrap();
        assert!(orc_base::fs::list(&deep).unwrap().is_empty());
    }

    #[test]
    fn exit_status_persists_until_cleared() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDir::new(dir.path());
        assert!(state.load_exit().unwrap().is_none());
        let exit = Exit {
            code: 137,
            oom_killed: true,
            cpu_ns: Some(7),
            at: Time::from_secs(5),
        };
        state.save_exit(&exit).unwrap();
        state.remove_run_files().unwrap();
        assert_eq!(state.load_exit().unwrap(), Some(exit));
        state.clear().unwrap();
        assert!(state.load_exit().unwrap().is_none());
    }
}
