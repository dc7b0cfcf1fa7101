//! Mount stubs: empty files and directories created in an upper directory only to serve as mount points.
//!
//! If an image lacks `/proc`, `/etc/hosts` or another mount point, the runtime creates it. That is not a
//! change to the image, so `diff` and `commit` omit it as long as it is otherwise unmodified. The same
//! applies to the files of [`crate::store::init_files`].

use std::collections::BTreeSet;
use std::ffi::{CStr, OsStr};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, FileType, Mode, OFlags, ResolveFlags, Stat};
use rustix::io::Errno;

use orc_base::Result;
use orc_linux::overlay::opaque_xattr;
use orc_linux::root::Root;

use crate::store::init_files::{DOCKERENV, MTAB, MTAB_TARGET};
use orc_archive::linux::metadata;
use orc_archive::linux::walk::WalkEntry;

/// The paths that may be stubs, and the lower layers to compare them with.
#[derive(Debug)]
pub struct MountStubs {
    candidates: BTreeSet<PathBuf>,
    lower: Root,
}

impl MountStubs {
    /// `lower` is the merged view of the lower layers. `candidates` are absolute or relative to it.
    pub fn new<'p>(lower: Root, candidates: impl IntoIterator<Item = &'p str>) -> Self {
        let mut all = BTreeSet::new();
        for path in candidates.into_iter().chain([DOCKERENV, MTAB]) {
            let path = Path::new(path.trim_start_matches('/'));
            let ancestors = path
                .ancestors()
                .filter(|ancestor| !ancestor.as_os_str().is_empty());
            all.extend(ancestors.map(Path::to_owned));
        }
        Self {
            candidates: all,
            lower,
        }
    }

    /// The merged lower layers.
    pub(crate) fn lower(&self) -> &Root {
        &self.lower
    }

    /// Whether the entry is a stub, or a directory that exists only to hold stubs.
    pub(crate) fn contains(&self, visited: &WalkEntry<'_>) -> Result<bool> {
        if !self.candidates.contains(visited.path) {
            return Ok(false);
        }
        let Some(directory) = visited.directory else {
            return self.is_placeholder(visited.parent, visited.name, visited.path);
        };
        let attributes = |stat: &Stat| (stat.st_mode, stat.st_uid, stat.st_gid);
        if let Some(before) = stat_lower(&self.lower, visited.path)?
            && (attributes(&before) != attributes(visited.stat)
                || metadata::xattr(directory, opaque_xattr().as_bytes())?.is_some())
        {
            return Ok(false);
        }
        self.contains_only_stubs(directory, visited.path)
    }

    fn is_placeholder(&self, parent: BorrowedFd<'_>, name: &CStr, path: &Path) -> Result<bool> {
        if path == Path::new(MTAB) {
            let target = rustix::fs::readlinkat(parent, name, Vec::new());
            return Ok(target.is_ok_and(|target| target.as_bytes() == MTAB_TARGET.as_bytes()));
        }
        // An image created from an exported container has its own `.dockerenv`.
        Ok(is_empty_file(&rustix::fs::statat(
            parent,
            name,
            AtFlags::SYMLINK_NOFOLLOW,
        )?) && (path == Path::new(DOCKERENV) || stat_lower(&self.lower, path)?.is_none()))
    }

    fn contains_only_stubs(&self, directory: BorrowedFd<'_>, path: &Path) -> Result<bool> {
        for entry in rustix::fs::Dir::read_from(directory)? {
            let entry = entry?;
            let name = OsStr::from_bytes(entry.file_name().to_bytes());
            if name == "." || name == ".." {
                continue;
            }
            if !self.candidates.contains(&path.join(name)) {
                return Ok(false);
            }
            if !self.is_placeholder(directory, entry.file_name(), &path.join(name))? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn is_empty_file(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile && stat.st_size == 0
}

/// Like lstat(2) on `path` in the lower layers. Follows no symlink in any component, because an upper entry
/// replaces the link, not its target.
pub(crate) fn stat_lower(lower: &Root, path: &Path) -> Result<Option<Stat>> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match rustix::fs::openat2(lower.as_fd(), path, flags, Mode::empty(), resolve) {
        Ok(file) => Ok(Some(rustix::fs::fstat(file)?)),
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}
