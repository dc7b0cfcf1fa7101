//! File access for one member: a flat directory that it owns exclusively.
//!
//! [`Directory`] implements [`Disk`] on a real file system. The simulation has an implementation that loses
//! unsynced writes.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use orc_base::{Context as _, Error, Result, fs};
use parking_lot::Mutex;

/// How long to wait for another process to release the directory lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// A flat directory of files.
pub(crate) trait Disk: Send + Sync + 'static {
    /// Returns all file names, sorted.
    fn list(&self) -> Result<Vec<String>>;

    /// Reads up to `length` bytes at `offset`. The result is shorter at the end of the file.
    fn read(&self, name: &str, offset: u64, length: usize) -> Result<Vec<u8>>;

    /// Writes at `offset`, creating the file if needed. The write is durable only after [`Disk::sync`].
    fn write(&self, name: &str, offset: u64, bytes: &[u8]) -> Result<()>;

    /// Makes the file's content and its directory entry durable.
    fn sync(&self, name: &str) -> Result<()>;

    /// Durably truncates the file to `length`.
    fn truncate(&self, name: &str, length: u64) -> Result<()>;

    /// Durably renames a synced file, replacing any file named `to`.
    fn rename(&self, from: &str, to: &str) -> Result<()>;

    /// Removes a file. A missing file is not an error.
    fn remove(&self, name: &str) -> Result<()>;

    /// The directory's name for error messages.
    fn location(&self) -> String;
}

/// A real directory with mode 0700, whose files have mode 0600.
pub(crate) struct Directory {
    path: PathBuf,
    /// The files open for writing. Each has its own lock, so that the log never waits for a snapshot.
    open_files: Mutex<BTreeMap<String, Arc<Mutex<OpenFile>>>>,
    /// Held until drop, because two members would corrupt each other's log.
    _lock: Option<File>,
}

struct OpenFile {
    file: File,
    /// The directory entry may not be durable yet.
    needs_dir_sync: bool,
}

impl Directory {
    /// Creates the directory if it is missing. Fails with `Denied` if group or other users have access to it.
    pub(crate) fn open(path: &Path) -> Result<Self> {
        use std::os::unix::fs::PermissionsExt as _;
        let directory = || -> Result<()> {
            std::fs::DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(path)?;
            let mode = std::fs::symlink_metadata(path)?.permissions().mode();
            if mode & 0o077 != 0 {
                return Err(Error::denied(format!(
                    "mode {:o} allows access by other users: run `chmod 700` on it",
                    mode & 0o7777
                )));
            }
            fs::remove_leftovers(path)
        };
        directory().context(|| format!("open store directory {}", path.display()))?;
        Ok(Self::read_only(path))
    }

    /// Uses the directory without creating or locking it, so another process may hold the lock.
    pub(crate) fn read_only(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            open_files: Mutex::default(),
            _lock: None,
        }
    }

    /// Like [`Directory::open_files`], but takes an exclusive lock. Waits briefly for a process that is
    /// shutting down, then fails with `Conflict`.
    pub(crate) async fn open_locked(path: &Path) -> Result<Self> {
        let mut directory = Self::open(path)?;
        let lock = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path.join("lock"))
            .context(|| format!("lock {}", path.display()))?;
        let deadline = tokio::time::Instant::now() + LOCK_TIMEOUT;
        while let Err(error) = lock.try_lock() {
            if tokio::time::Instant::now() > deadline {
                return Err(Error::conflict(format!(
                    "store directory {} is in use: {error}",
                    path.display()
                )));
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        directory._lock = Some(lock);
        Ok(directory)
    }

    fn file_path(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Runs `operation` with the file open for writing.
    fn with_file<T>(
        &self,
        name: &str,
        operation: impl FnOnce(&mut OpenFile) -> Result<T>,
    ) -> Result<T> {
        let mut open = self.open_files.lock();
        if !open.contains_key(name) {
            let file = OpenOptions::new()
                .write(true)
                .create(true)
                .truncate(false)
                .mode(0o600)
                .open(self.file_path(name))?;
            open.insert(
                name.to_owned(),
                Arc::new(Mutex::new(OpenFile {
                    file,
                    needs_dir_sync: true,
                })),
            );
        }
        let file = open[name].clone();
        drop(open);
        operation(&mut file.lock())
    }

    fn close(&self, name: &str) {
        let mut open = self.open_files.lock();
        open.remove(name);
    }

    fn sync_directory(&self) -> Result<()> {
        Ok(File::open(&self.path)?.sync_all()?)
    }

    fn describe(&self, operation: &str, name: &str) -> String {
        format!("{operation} {}", self.file_path(name).display())
    }
}

impl Disk for Directory {
    fn list(&self) -> Result<Vec<String>> {
        let name = |path: PathBuf| Some(path.file_name()?.to_str()?.to_owned());
        Ok(fs::list(&self.path)?.into_iter().filter_map(name).collect())
    }

    fn read(&self, name: &str, offset: u64, length: usize) -> Result<Vec<u8>> {
        let read = || -> Result<Vec<u8>> {
            let file = File::open(self.file_path(name))?;
            let available = file.metadata()?.len().saturating_sub(offset);
            let length = length.min(usize::try_from(available).unwrap_or(usize::MAX));
            let mut bytes = vec![0; length];
            file.read_exact_at(&mut bytes, offset)?;
            Ok(bytes)
        };
        read().context(|| self.describe("read", name))
    }

    fn write(&self, name: &str, offset: u64, bytes: &[u8]) -> Result<()> {
        self.with_file(name, |open| Ok(open.file.write_all_at(bytes, offset)?))
            .context(|| self.describe("write", name))
    }

    fn sync(&self, name: &str) -> Result<()> {
        let sync = |open: &mut OpenFile| {
            open.file.sync_data()?;
            if open.needs_dir_sync {
                self.sync_directory()?;
                open.needs_dir_sync = false;
            }
            Ok(())
        };
        self.with_file(name, sync)
            .context(|| self.describe("sync", name))
    }

    fn truncate(&self, name: &str, length: u64) -> Result<()> {
        let truncate = |open: &mut OpenFile| {
            open.file.set_len(length)?;
            Ok(open.file.sync_all()?)
        };
        self.with_file(name, truncate)
            .context(|| self.describe("truncate", name))
    }

    fn rename(&self, from: &str, to: &str) -> Result<()> {
        self.close(from);
        self.close(to);
        let rename = || -> Result<()> {
            std::fs::rename(self.file_path(from), self.file_path(to))?;
            self.sync_directory()
        };
        rename().context(|| format!("{} to {to}", self.describe("rename", from)))
    }

    fn remove(&self, name: &str) -> Result<()> {
        self.close(name);
        fs::remove_file(&self.file_path(name))
    }

    fn location(&self) -> String {
        self.path.display().to_string()
    }
}

#[test]
fn files_are_locked_independently() {
    let parent = tempfile::tempdir().unwrap();
    let disk = Directory::open(&parent.path().join("store")).unwrap();
    disk.write("log", 0, b"entry").unwrap();
    let is_unlocked = disk.with_file("snapshot", |_| Ok(disk.open_files.try_lock().is_some()));
    assert!(is_unlocked.unwrap());
    let needs_directory_sync = || {
        disk.with_file("log", |open| Ok(open.needs_dir_sync))
            .unwrap()
    };
    assert!(needs_directory_sync());
    disk.sync("log").unwrap();
    assert!(!needs_directory_sync());
}
