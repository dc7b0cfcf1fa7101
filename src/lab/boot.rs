//! The init process (PID 1) of a lab node: sets a new boot ID, supervises the node's daemon and reaps
//! orphans.
//!
//! `node.rs` starts it as the orc binary with a single argument. It is dispatched before command-line
//! parsing, so that it stays small. Like a service manager, it restarts a daemon that was killed but not one
//! that shut down cleanly.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use orc_base::dirs::Dirs;
use orc_base::{Context, Error, Result, id};
use orc_membership::lock;
use rustix::io::Errno;
use rustix::mount::UnmountFlags;
use rustix::process::{Pid, WaitOptions};

/// The argument that makes the orc binary run as a node's init.
pub const INIT_ARG: &str = "lab-machine";
/// The node's data root, which survives a power loss.
pub(crate) const DATA_ROOT: &str = "/orc/data";
/// The node's run root, which does not.
pub(crate) const RUN_ROOT: &str = "/orc/run";
/// The socket of the node's daemon.
pub(crate) const SOCKET: &str = "/orc/run/orc.sock";
/// The log of the node's daemon.
pub(crate) const LOG: &str = "/orc/data/daemon.log";

const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";
/// The delay before a killed daemon is restarted.
const RESTART_DELAY: Duration = Duration::from_millis(500);

/// Runs until the node shuts down, and returns the exit code.
pub fn run() -> i32 {
    let log = OpenOptions::new()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(LOG);
    let Ok(mut log) = log else {
        return 1;
    };
    unmount_inherited_namespaces();
    match mount_new_boot_id().and_then(|()| supervise_daemon(&log)) {
        Ok(()) => 0,
        Err(error) => {
            let _ = writeln!(log, "node is shutting down: {error}");
            1
        }
    }
}

/// Unmounts the pinned namespaces that were inherited with the host's mounts, which would otherwise stay
/// alive as long as the lab. Failures are harmless and ignored.
fn unmount_inherited_namespaces() {
    let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    for line in mounts.lines().rev() {
        // proc_pid_mounts(5): source, mount point, type. orc's paths contain no spaces.
        let mut fields = line.split(' ').skip(1);
        if let (Some(path), Some("nsfs")) = (fields.next(), fields.next()) {
            let _ = rustix::mount::unmount(path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW);
        }
    }
}

/// Makes the node look freshly booted. Its daemon compares boot IDs to tell whether earlier processes can
/// still be running.
fn mount_new_boot_id() -> Result<()> {
    let digits = id::hex(&id::random_bytes::<16>());
    let parts = [
        &digits[..8],
        &digits[8..12],
        &digits[12..16],
        &digits[16..20],
        &digits[20..],
    ];
    let file = Path::new(RUN_ROOT).join("boot_id");
    std::fs::write(&file, parts.join("-") + "\n").context(|| "write the boot ID")?;
    rustix::mount::mount_bind(&file, BOOT_ID_PATH).context(|| "mount the boot ID")
}

fn supervise_daemon(log: &File) -> Result<()> {
    let first = start_daemon(log)?;
    loop {
        match rustix::process::wait(WaitOptions::empty()) {
            Ok(Some((pid, status))) if pid == first && !Path::new(SOCKET).exists() => {
                if status.exit_status() != Some(0) {
                    return Err(Error::unavailable("the daemon failed to start"));
                }
            }
            Ok(_) | Err(Errno::INTR) => {}
            // There are no children at the moment, but a process may still enter the node from outside.
            Err(_) => std::thread::sleep(RESTART_DELAY),
        }
        if was_killed() {
            std::thread::sleep(RESTART_DELAY);
            // A client may have started another daemon in the meantime.
            if was_killed() {
                start_daemon(log)?;
            }
        }
    }
}

/// Whether the socket exists without a daemon. A daemon that shuts down cleanly removes its socket.
fn was_killed() -> bool {
    let dirs = Dirs::new(DATA_ROOT, RUN_ROOT);
    Path::new(SOCKET).exists() && matches!(lock::holder(&dirs.lock()), Ok(None))
}

fn start_daemon(log: &File) -> Result<Pid> {
    let start = || -> Result<Pid> {
        let child = Command::new(std::env::current_exe()?)
            .args(["daemon", "run"])
            .current_dir("/")
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log.try_clone()?)
            .spawn()?;
        Ok(Pid::from_child(&child))
    };
    start().context(|| "start the daemon")
}
