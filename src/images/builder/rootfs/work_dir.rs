//! Temporary work directories, one per build, removed when the build ends.
//!
//! ```text
//! <directory>/<random>/<n>-<purpose>   created by one build
//! <directory>/.gone-*                  being removed
//! ```
//!
//! Sources of `RUN --mount` are mounted here as well, and are unmounted before anything is removed. After a
//! crash, the next start does both.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use orc_image::store::cache_mount::CacheMount;
use parking_lot::Mutex;
use rustix::fs::CWD;
use rustix::mount::{MoveMountFlags, UnmountFlags, move_mount, unmount};

use orc_archive::linux::removal;
use orc_base::{Context, Error, Result, fs, id};

const TRASH_PREFIX: &str = ".gone-";
const MAX_MOUNTINFO: u64 = 64 << 20;

/// The parent of all work directories.
#[derive(Debug, Clone)]
pub(crate) struct WorkDirs(Arc<Path>);

/// The work directory of one build.
#[derive(Debug)]
pub(crate) struct WorkDir {
    path: PathBuf,
    next: AtomicUsize,
    mounts: Mutex<Vec<PathBuf>>,
    /// By the transfer that updated them.
    mirrors: Mutex<HashMap<String, Arc<CacheMount>>>,
}

impl WorkDirs {
    /// Opens `directory`, and removes anything left by a crash.
    pub(crate) fn open(directory: &Path) -> Result<Self> {
        fs::create_dir_all(directory, 0o700)
            .context(|| format!("create build directory {}", directory.display()))?;
        let leftovers = fs::list(directory)?;
        if !leftovers.is_empty() {
            unmount_below(directory)?;
        }
        for path in leftovers {
            removal::remove_tree(&path)?;
        }
        Ok(Self(directory.into()))
    }

    pub(crate) fn create(&self) -> Result<WorkDir> {
        let directory = self.0.join(id::hex(&id::random_bytes::<8>()));
        fs::create_dir_all(&directory, 0o700).context(|| "create the temporary build directory")?;
        Ok(WorkDir {
            path: directory,
            next: AtomicUsize::new(0),
            mounts: Mutex::default(),
            mirrors: Mutex::default(),
        })
    }
}

impl WorkDir {
    /// Creates an empty directory that only root can access.
    pub(crate) fn create_subdir(&self, purpose: &str) -> Result<PathBuf> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let path = self.path.join(format!("{number}-{purpose}"));
        fs::create_dir_all(&path, 0o700).context(|| format!("create {}", path.display()))?;
        Ok(path)
    }

    /// Attaches a detached mount at a new subdirectory, and returns its path.
    pub(crate) fn mount(&self, mount: &OwnedFd, purpose: &str) -> Result<PathBuf> {
        let path = self.create_subdir(purpose)?;
        let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
        move_mount(mount.as_fd(), c"", CWD, &path, flags)
            .context(|| format!("mount on {}", path.display()))?;
        let mut mounts = self.mounts.lock();
        mounts.push(path.clone());
        Ok(path)
    }

    /// Keeps the mirror of a context from other builds until this one ends.
    pub(crate) fn hold(&self, transfer: String, mirror: Arc<CacheMount>) {
        self.mirrors.lock().insert(transfer, mirror);
    }

    /// The mirror that this build has already updated with `transfer`, for another platform.
    pub(crate) fn held(&self, transfer: &str) -> Option<Arc<CacheMount>> {
        let mirrors = self.mirrors.lock();
        mirrors.get(transfer).cloned()
    }

    fn unmount(&self) -> Result<()> {
        let mounts = self.mounts.lock();
        let results = mounts.iter().rev().map(|path| detach(path));
        Error::all(results.filter_map(Result::err))
    }
}

impl Drop for WorkDir {
    /// Renames the directory immediately and deletes it on a background thread, because it may hold many
    /// files.
    fn drop(&mut self) {
        let name = format!("{TRASH_PREFIX}{}", base_name(&self.path).to_string_lossy());
        let trash = self.path.with_file_name(name);
        let renamed = self
            .unmount()
            .and_then(|()| Ok(std::fs::rename(&self.path, &trash)?));
        let remove = move || {
            if let Err(error) = renamed.and_then(|()| removal::remove_tree(&trash)) {
                tracing::warn!(%error, "cannot remove temporary build files; they will be removed at the next start");
            }
        };
        let thread = std::thread::Builder::new().name("build-remove".into());
        if let Err(error) = thread.spawn(remove) {
            tracing::warn!(%error, "cannot remove temporary build files; they will be removed at the next start");
        }
    }
}

fn detach(path: &Path) -> Result<()> {
    match unmount(path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW) {
        Ok(()) | Err(rustix::io::Errno::INVAL | rustix::io::Errno::NOENT) => Ok(()),
        Err(errno) => Err(errno).context(|| format!("unmount {}", path.display())),
    }
}

/// Unmounts everything under `directory`, in reverse mount order.
fn unmount_below(directory: &Path) -> Result<()> {
    // mountinfo lists canonical paths.
    let directory = std::fs::canonicalize(directory)?;
    let text = fs::read_limited(Path::new("/proc/self/mountinfo"), MAX_MOUNTINFO)?;
    let lines = text.split(|byte| *byte == b'\n');
    let mounted: Vec<PathBuf> = lines
        .filter_map(|line| line.split(|byte| *byte == b' ').nth(4))
        .map(unescape)
        .filter(|path| path.starts_with(&directory) && *path != directory)
        .collect();
    let results = mounted.iter().rev().map(|path| detach(path));
    Error::all(results.filter_map(Result::err))
}

/// Decodes the octal escapes of proc_pid_mountinfo(5).
fn unescape(name: &[u8]) -> PathBuf {
    let mut bytes = Vec::with_capacity(name.len());
    let mut rest = name;
    while let Some((first, tail)) = rest.split_first() {
        let digits = tail
            .get(..3)
            .and_then(|digits| std::str::from_utf8(digits).ok());
        let octal = digits.and_then(|digits| u8::from_str_radix(digits, 8).ok());
        match (first, octal) {
            (b'\\', Some(byte)) => {
                bytes.push(byte);
                rest = &tail[3..];
            }
            _ => {
                bytes.push(*first);
                rest = tail;
            }
        }
    }
    PathBuf::from(OsString::from_vec(bytes))
}

/// The last component of `path`, or an empty string.
pub(crate) fn base_name(path: &Path) -> &OsStr {
    path.file_name().unwrap_or(OsStr::from_bytes(b""))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rootfs::overlay::mount_overlay;

    #[test]
    fn cleans_up_on_drop_and_after_a_crash() {
        let dir = tempfile::tempdir().unwrap();
        let directory = dir.path().join("with space");
        let work_dirs = WorkDirs::open(&directory).unwrap();
        for name in ["one", "two", "empty"] {
            std::fs::create_dir(dir.path().join(name)).unwrap();
        }
        std::fs::write(dir.path().join("one/kept"), "kept").unwrap();
        let lowers = [dir.path().join("one"), dir.path().join("two")];
        let mounted = || mount_overlay(&lowers, None, &dir.path().join("empty")).unwrap();
        let work_dir = work_dirs.create().unwrap();
        let mount_point = work_dir.mount(&mounted(), "stage").unwrap();
        assert!(mount_point.join("kept").exists());
        assert!(work_dir.create_subdir("x").unwrap() != work_dir.create_subdir("x").unwrap());
        drop(work_dir);
        for _ in 0..500 {
            if std::fs::read_dir(&directory).unwrap().count() == 0 {
                break;
            }
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 0);

        let work_dir = work_dirs.create().unwrap();
        work_dir.mount(&mounted(), "stage").unwrap();
        std::mem::forget(work_dir);
        WorkDirs::open(&directory).unwrap();
        assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 0);
        assert!(dir.path().join("one/kept").exists());
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
        assert!(!mounts.contains(r"with\040space"));
    }
}
