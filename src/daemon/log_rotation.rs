//! Limits the size of the log file that is this process's standard error.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rustix::fs::{SeekFrom, fstat, ftruncate, seek, stat};

const MAX_BYTES: u64 = 10 << 20;

static LOG: Mutex<Option<PathBuf>> = Mutex::new(None);

/// Enables rotation if standard error is the file at `path`. Any other destination is left for the user to
/// manage.
pub(super) fn enable(path: PathBuf) {
    if let (Ok(open), Ok(named)) = (fstat(io::stderr()), stat(&path))
        && (open.st_dev, open.st_ino) == (named.st_dev, named.st_ino)
    {
        *LOG.lock() = Some(path);
    }
}

/// Writes to standard error. A full log is first copied to `PATH.1` and truncated: the supervisor has it open too,
/// so it cannot be renamed.
pub(super) fn write(bytes: &[u8]) -> io::Result<()> {
    let log = LOG.lock();
    if let Some(path) = &*log
        && let Ok(size @ MAX_BYTES..) = fstat(io::stderr()).map(|file| file.st_size.unsigned_abs())
    {
        // Errors are ignored so that the log is truncated even on a full disk, or after the process has
        // dropped its privileges.
        let _ = save_tail(path, size);
        let _ = ftruncate(io::stderr(), 0).and_then(|()| seek(io::stderr(), SeekFrom::Start(0)));
    }
    io::stderr().write_all(bytes)
}

fn save_tail(path: &Path, size: u64) -> io::Result<u64> {
    let mut log = File::open(path)?;
    log.seek(io::SeekFrom::Start(size - MAX_BYTES))?;
    let mut copy = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path.with_added_extension("1"))?;
    io::copy(&mut log.take(MAX_BYTES), &mut copy)
}
