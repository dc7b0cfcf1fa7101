//! Walks a directory tree in sorted order, visiting each directory before its contents.
//!
//! Nothing under the root is trusted: every step resolves one name in an open directory and no symlink is
//! followed, so concurrent changes may be missed but never lead outside the tree. The depth limit is the same
//! as for unpacking.

use std::ffi::{CStr, CString, OsStr};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;

use orc_base::{Context, Error, Result};

use crate::name::MAX_DEPTH;

/// Limit on the entries of one directory, which are sorted in memory.
const MAX_NAMES: usize = 4_000_000;

/// A file or directory found by the walk.
pub struct WalkEntry<'w> {
    /// Relative to the root of the walk.
    pub path: &'w Path,
    /// The open parent directory.
    pub parent: BorrowedFd<'w>,
    /// The name in `parent`.
    pub name: &'w CStr,
    pub stat: &'w Stat,
    /// An open descriptor, if the entry is a directory.
    pub directory: Option<BorrowedFd<'w>>,
}

impl WalkEntry<'_> {
    pub fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.stat.st_mode)
    }
}

/// How the walk continues after an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WalkAction {
    /// Descend into the entry if it is a directory.
    Enter,
    /// Do not descend.
    Skip,
}

pub trait Visitor {
    /// Called for each entry. A directory comes before its contents.
    fn visit(&mut self, entry: &WalkEntry<'_>) -> Result<WalkAction>;

    /// Called after all contents of a directory have been visited.
    fn leave(&mut self, _directory: BorrowedFd<'_>, _path: &Path) -> Result<()> {
        Ok(())
    }
}

struct Level {
    directory: OwnedFd,
    /// The names still to visit, in reverse order.
    names: Vec<CString>,
}

/// Visits everything under `root`, excluding `root` itself.
pub fn walk(root: BorrowedFd<'_>, visitor: &mut dyn Visitor) -> Result<()> {
    walk_with_prefix(root, Path::new(""), visitor)
}

/// Like [`walk`], but the reported paths start with `base`.
pub(crate) fn walk_with_prefix(
    root: BorrowedFd<'_>,
    base: &Path,
    visitor: &mut dyn Visitor,
) -> Result<()> {
    // The caller's descriptor may be `O_PATH`, which cannot be read.
    let root = open_directory(root, c".")?.ok_or_else(|| Error::invalid("not a directory"))?;
    let mut path: PathBuf = base.to_owned();
    let mut levels = vec![read_level(root)?];
    while let Some(top) = levels.last_mut() {
        let Some(name) = top.names.pop() else {
            let depth = levels.len() - 1;
            if let Some(level) = levels.pop()
                && depth > 0
            {
                visitor
                    .leave(level.directory.as_fd(), &path)
                    .context(|| quoted_path(&path))?;
                path.pop();
            }
            continue;
        };
        path.push(OsStr::from_bytes(name.to_bytes()));
        let entered = visit_name(top.directory.as_fd(), &name, &path, visitor);
        match entered.context(|| quoted_path(&path))? {
            Some(_) if levels.len() > MAX_DEPTH => {
                return Err(Error::exhausted(format!(
                    "{} is nested more than {MAX_DEPTH} directories deep",
                    quoted_path(&path)
                )));
            }
            Some(directory) => levels.push(read_level(directory).context(|| quoted_path(&path))?),
            None => {
                path.pop();
            }
        }
    }
    Ok(())
}

/// Escapes an untrusted path for an error message.
pub(crate) fn quoted_path(path: &Path) -> String {
    crate::name::quoted(path.as_os_str().as_bytes())
}

/// Visits one name, and returns the directory to descend into, if any.
fn visit_name(
    parent: BorrowedFd<'_>,
    name: &CStr,
    path: &Path,
    visitor: &mut dyn Visitor,
) -> Result<Option<OwnedFd>> {
    let Some((stat, directory)) = stat_entry(parent, name)? else {
        return Ok(None);
    };
    let entry = WalkEntry {
        path,
        parent,
        name,
        stat: &stat,
        directory: directory.as_ref().map(AsFd::as_fd),
    };
    Ok(match visitor.visit(&entry)? {
        WalkAction::Enter => directory,
        WalkAction::Skip => None,
    })
}

/// Stats `name`, and opens it if it is a directory. Returns `None` if it no longer exists.
pub(crate) fn stat_entry(
    parent: BorrowedFd<'_>,
    name: &CStr,
) -> Result<Option<(Stat, Option<OwnedFd>)>> {
    let stat = match rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => return Ok(None),
        other => other?,
    };
    if FileType::from_raw_mode(stat.st_mode) != FileType::Directory {
        return Ok(Some((stat, None)));
    }
    let Some(directory) = open_directory(parent, name)? else {
        return Ok(None);
    };
    // Stat the descriptor, as the directory may have been replaced since the first stat.
    Ok(Some((rustix::fs::fstat(&directory)?, Some(directory))))
}

fn open_directory(parent: BorrowedFd<'_>, name: &CStr) -> Result<Option<OwnedFd>> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match rustix::fs::openat(parent, name, flags, Mode::empty()) {
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
        other => Ok(Some(other?)),
    }
}

fn read_level(directory: OwnedFd) -> Result<Level> {
    let mut names = Vec::new();
    for entry in Dir::read_from(&directory)? {
        let entry = entry?;
        if !matches!(entry.file_name().to_bytes(), b"." | b"..") {
            names.push(entry.file_name().to_owned());
        }
        if names.len() > MAX_NAMES {
            return Err(Error::exhausted(format!(
                "directory has more than {MAX_NAMES} entries"
            )));
        }
    }
    names.sort_unstable_by(|a, b| b.cmp(a));
    Ok(Level { directory, names })
}
