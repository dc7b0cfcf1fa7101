//! Pid files held with flock(2): at most one daemon and one supervisor run under a run root.

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use orc_base::dirs::Dirs;
use orc_base::{Context, Error, Result};
use rustix::fs::FlockOperation;
use rustix::io::Errno;
use rustix::process::{Pid, Signal};

const MAX_BYTES: u64 = 32;
/// [`holder`] takes the lock for a moment, so [`acquire`] tries more than once.
const ACQUIRE_ATTEMPTS: usize = 5;
/// How often [`holder`] looks for the pid, which is written after the lock is taken.
const READ_ATTEMPTS: usize = 500;
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// The lock of an auto-started daemon's supervisor.
pub fn supervisor_path(dirs: &Dirs) -> PathBuf {
    dirs.run().join("supervisor.lock")
}

/// Takes the lock and writes our pid into it; `None` if another process holds it.
pub fn acquire(path: &Path) -> Result<Option<File>> {
    let context = || format!("lock {}", path.display());
    let mut file = OpenOptions::new()
        .create(true)
        .write(true)
        .truncate(false)
        .mode(0o644)
        .open(path)
        .context(context)?;
    let mut tries = 0..ACQUIRE_ATTEMPTS;
    while let Err(errno) = rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        match (errno, tries.next()) {
            (Errno::WOULDBLOCK, Some(_)) => std::thread::sleep(POLL_INTERVAL),
            (Errno::WOULDBLOCK, None) => return Ok(None),
            (errno, _) => return Err(errno).context(context),
        }
    }
    file.set_len(0).context(context)?;
    let line = format!("{}\n", std::process::id());
    file.write_all(line.as_bytes()).context(context)?;
    Ok(Some(file))
}

/// The process that holds the lock.
pub fn holder(path: &Path) -> Result<Option<Pid>> {
    let context = || format!("read lock file {}", path.display());
    for _ in 0..READ_ATTEMPTS {
        let file = match File::open(path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            other => other.context(context)?,
        };
        match rustix::fs::flock(&file, FlockOperation::NonBlockingLockShared) {
            Ok(()) => return Ok(None),
            Err(Errno::WOULDBLOCK) => {}
            Err(errno) => return Err(errno).context(context),
        }
        let text = std::io::read_to_string(file.take(MAX_BYTES)).context(context)?;
        if let Ok(pid @ 1..) = text.trim().parse() {
            return Ok(Pid::from_raw(pid));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Err(Error::unavailable("the lock is held but contains no PID: try again").within(context()))
}

/// Stops the daemon and its supervisor, and waits for both. Returns whether either was running.
pub fn stop_daemon(dirs: &Dirs) -> Result<bool> {
    let supervised = terminate(&supervisor_path(dirs))?;
    Ok(terminate(&dirs.lock())? || supervised)
}

fn terminate(lock: &Path) -> Result<bool> {
    let Some(pid) = holder(lock)? else {
        return Ok(false);
    };
    match rustix::process::kill_process(pid, Signal::TERM) {
        Ok(()) | Err(Errno::SRCH) => {}
        Err(Errno::PERM) => return Err(Error::denied("only root can stop the daemon: use sudo")),
        Err(errno) => return Err(errno).context(|| format!("stop the daemon (PID {pid})")),
    }
    let deadline = Instant::now() + STOP_TIMEOUT;
    while holder(lock)? == Some(pid) {
        if Instant::now() >= deadline {
            return Err(Error::timeout(format!(
                "the daemon (PID {pid}) did not stop within {STOP_TIMEOUT:?}; run `orc daemon status` to find its log"
            )));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_has_one_holder() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("lock");
        assert_eq!(holder(&path).unwrap(), None);
        let held = acquire(&path).unwrap().expect("the lock is free");
        assert!(acquire(&path).unwrap().is_none());
        assert_eq!(holder(&path).unwrap(), Some(rustix::process::getpid()));
        held.unlock().unwrap();
        assert_eq!(holder(&path).unwrap(), None);
    }
}
