//! A private temporary directory for a project that the user does not keep. It may hold secrets.
//!
//! Its owner holds a lock in it. The directory of a client that was killed has an unlocked file, and the next
//! restore or verification removes it.

use std::fs::File;
use std::path::{Path, PathBuf};

use orc_base::{Context, Id, Result, fs};
use orc_terminal::out;

const PREFIX: &str = "orc-restore-";
const LOCK_FILE: &str = ".orc-lock";

/// The directory is removed when this is dropped.
pub(super) struct Scratch {
    pub(super) path: PathBuf,
    lock: Option<File>,
}

impl Scratch {
    pub(super) fn new() -> Result<Self> {
        let parent = std::env::temp_dir();
        remove_abandoned(&parent);
        let path = parent.join(format!("{PREFIX}{}", Id::random().short()));
        fs::create_dir_all(&path, 0o700)?;
        let mut scratch = Self { path, lock: None };
        // No other client may see the file before it is locked.
        let (new, path) = (scratch.path.join(".new"), scratch.path.join(LOCK_FILE));
        let file = File::create_new(&new).context(|| format!("create {}", new.display()))?;
        // On a file system without locks, the directory never counts as abandoned.
        if file.try_lock().is_ok() {
            std::fs::rename(new, &path).context(|| format!("create {}", path.display()))?;
        }
        scratch.lock = Some(file);
        Ok(scratch)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.path) {
            out::warning(&error.to_string());
        }
    }
}

/// Those of other users cannot be opened, and stay.
fn remove_abandoned(parent: &Path) {
    for path in fs::list(parent).unwrap_or_default() {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let lock = path.join(LOCK_FILE);
        if name.starts_with(PREFIX)
            && path.symlink_metadata().is_ok_and(|found| found.is_dir())
            && lock.symlink_metadata().is_ok_and(|found| found.is_file())
            && let Ok(file) = File::options().read(true).write(true).open(lock)
            && file.try_lock().is_ok()
        {
            let _ = fs::remove_dir_all(&path);
        }
    }
}
