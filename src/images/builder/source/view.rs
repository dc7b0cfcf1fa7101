//! Read-only access to a copy source: a context filtered by its ignore file, or the root file system of an
//! image.
//!
//! Paths and symlinks are untrusted. Every lookup stays inside the root, and an ignored file is invisible
//! through any path. A user's directory may change during the build, so files are opened without following
//! symlinks, and the copier compares each opened file with the scanned metadata.

use std::ffi::CStr;
use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, FileType, Mode, OFlags, ResolveFlags, Stat};

use orc_archive::linux::walk::{self, Visitor, WalkAction, WalkEntry};
use orc_base::{Context, Error, Kind as ErrorKind, Result};
use orc_linux::root::Root;

use crate::executor::cancel::CancelToken;
use crate::source::entry::{Entry, Kind, Meta};
use orc_dockerfile::syntax::ignore::Ignore;

/// Maximum number of files in one source.
const MAX_ENTRIES: usize = 2_000_000;

/// A file system root, optionally filtered by an ignore file.
#[derive(Debug)]
pub(crate) struct View {
    root: Root,
    ignore: Option<Ignore>,
    root_owned: bool,
}

#[derive(Debug)]
pub(crate) struct ResolvedPath {
    /// Relative to the root and free of symlinks.
    pub(crate) path: PathBuf,
    /// Its `path` is empty.
    pub(crate) entry: Entry,
}

/// Whether a directory walk includes an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Include {
    /// Skip the entry and its descendants.
    No,
    /// Include the directory only if one of its descendants is included.
    IfDescendant,
    Yes,
}

impl View {
    /// Shows all files with their real owners.
    pub(crate) fn for_image(root: Root) -> Self {
        Self {
            root,
            ignore: None,
            root_owned: false,
        }
    }

    /// Shows the files that `ignore` does not exclude, all owned by root.
    pub(crate) fn for_context(root: Root, ignore: Option<Ignore>) -> Self {
        Self {
            root,
            ignore,
            root_owned: true,
        }
    }

    pub(crate) fn is_image(&self) -> bool {
        !self.root_owned
    }

    pub(crate) fn root(&self) -> &Root {
        &self.root
    }

    /// The rules of the ignore file, if there is one.
    pub(crate) fn ignore(&self) -> Option<&Ignore> {
        self.ignore.as_ref()
    }

    /// Resolves `path`, following symlinks inside the root.
    pub(crate) fn resolve(&self, path: &Path) -> Result<ResolvedPath> {
        let missing = || Error::not_found(format!("/{}: not found", relative(path).display()));
        let resolved = match self.root.canonical(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Err(missing()),
            other => relative(&other?).to_owned(),
        };
        let fd = self.open(&resolved, OFlags::PATH | OFlags::NOFOLLOW)?;
        let stat = rustix::fs::fstat(&fd)?;
        let is_directory = FileType::from_raw_mode(stat.st_mode) == FileType::Directory;
        if !resolved.as_os_str().is_empty()
            && self.visibility(&resolved, is_directory) == Include::No
        {
            return Err(missing().within("excluded by the ignore file"));
        }
        let read_target = || Ok(rustix::fs::readlinkat(&fd, c"", Vec::new())?);
        let kind = entry_kind(&stat, read_target)?.ok_or_else(|| Error::invalid("is a socket"))?;
        let entry = Entry {
            path: PathBuf::new(),
            kind,
            meta: Meta::from_stat(&stat, self.root_owned),
        };
        Ok(ResolvedPath {
            path: resolved,
            entry,
        })
    }

    /// Lists the visible descendants of `base` that `filter` accepts, sorted by name with each directory
    /// before its contents. `filter` receives paths relative to `base`.
    pub(crate) fn walk(
        &self,
        base: &Path,
        filter: &dyn Fn(&Path, bool) -> Include,
        cancel: &CancelToken,
    ) -> Result<Vec<Entry>> {
        let directory = self.open(base, OFlags::RDONLY | OFlags::DIRECTORY)?;
        let mut collector = Collector {
            view: self,
            base,
            filter,
            cancel,
            pending: Vec::new(),
            entries: Vec::new(),
        };
        walk::walk(directory.as_fd(), &mut collector)
            .context(|| format!("walk /{}", base.display()))?;
        Ok(collector.entries)
    }

    /// Opens a regular file. No path component may be a symlink.
    pub(crate) fn open_file(&self, path: &Path) -> Result<File> {
        // `NONBLOCK`, in case the file has been replaced by a FIFO.
        let file = self.open(path, OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK)?;
        let stat = rustix::fs::fstat(&file)?;
        match FileType::from_raw_mode(stat.st_mode) {
            FileType::RegularFile => Ok(file.into()),
            _ => Err(Error::conflict("no longer a regular file")),
        }
    }

    /// No path component may be a symlink.
    pub(crate) fn open(&self, path: &Path, flags: OFlags) -> Result<OwnedFd> {
        open_no_symlinks(self.root.as_fd(), path, flags)
    }

    fn visibility(&self, path: &Path, is_directory: bool) -> Include {
        match &self.ignore {
            Some(ignore) => apply_ignore(ignore, path, is_directory),
            None => Include::Yes,
        }
    }
}

pub(crate) fn apply_ignore(ignore: &Ignore, path: &Path, is_directory: bool) -> Include {
    let path = path.to_string_lossy();
    match ignore.excludes(&path) {
        false => Include::Yes,
        true if is_directory && ignore.may_contain_included(&path) => Include::IfDescendant,
        true => Include::No,
    }
}

/// Opens `path` under `root`. No component may be a symlink.
pub(crate) fn open_no_symlinks(
    root: BorrowedFd<'_>,
    path: &Path,
    flags: OFlags,
) -> Result<OwnedFd> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_MAGICLINKS;
    let name = match path.as_os_str().is_empty() {
        true => Path::new("."),
        false => path,
    };
    let flags = flags | OFlags::CLOEXEC;
    loop {
        match rustix::fs::openat2(root, name, flags, Mode::empty(), resolve) {
            Err(rustix::io::Errno::INTR | rustix::io::Errno::AGAIN) => {}
            other => return other.context(|| format!("/{}", path.display())),
        }
    }
}

/// Strips the leading slash.
pub(crate) fn relative(path: &Path) -> &Path {
    path.strip_prefix("/").unwrap_or(path)
}

fn entry_kind(
    stat: &Stat,
    read_target: impl FnOnce() -> Result<std::ffi::CString>,
) -> Result<Option<Kind>> {
    Ok(Some(match FileType::from_raw_mode(stat.st_mode) {
        FileType::RegularFile => Kind::File,
        FileType::Directory => Kind::Directory,
        FileType::Symlink => Kind::Symlink(read_target()?.into_bytes()),
        FileType::Socket | FileType::Unknown => return Ok(None),
        node => Kind::Node(node),
    }))
}

struct Collector<'a> {
    view: &'a View,
    base: &'a Path,
    filter: &'a dyn Fn(&Path, bool) -> Include,
    cancel: &'a CancelToken,
    /// Directories that are added to `entries` only once a descendant is included.
    pending: Vec<Entry>,
    entries: Vec<Entry>,
}

impl Collector<'_> {
    fn inclusion(&self, visited: &WalkEntry<'_>) -> Include {
        let is_directory = visited.directory.is_some();
        match self.view.ignore {
            Some(_) => {
                let visible = self
                    .view
                    .visibility(&self.base.join(visited.path), is_directory);
                visible.min((self.filter)(visited.path, is_directory))
            }
            None => (self.filter)(visited.path, is_directory),
        }
    }

    fn entry(&self, visited: &WalkEntry<'_>) -> Result<Option<Entry>> {
        let read_target = || read_link(visited.parent, visited.name);
        let Some(kind) = entry_kind(visited.stat, read_target)? else {
            return Ok(None);
        };
        Ok(Some(Entry {
            path: visited.path.to_owned(),
            kind,
            meta: Meta::from_stat(visited.stat, self.view.root_owned),
        }))
    }
}

fn read_link(parent: BorrowedFd<'_>, name: &CStr) -> Result<std::ffi::CString> {
    Ok(rustix::fs::readlinkat(parent, name, Vec::new())?)
}

impl Visitor for Collector<'_> {
    fn visit(&mut self, visited: &WalkEntry<'_>) -> Result<WalkAction> {
        self.cancel.check()?;
        let verdict = self.inclusion(visited);
        if verdict == Include::No {
            return Ok(WalkAction::Skip);
        }
        let Some(entry) = self.entry(visited)? else {
            return Ok(WalkAction::Skip);
        };
        match verdict {
            Include::Yes => {
                self.entries.append(&mut self.pending);
                self.entries.push(entry);
            }
            _ if entry.is_directory() => self.pending.push(entry),
            _ => return Ok(WalkAction::Skip),
        }
        match self.entries.len() > MAX_ENTRIES {
            true => Err(Error::exhausted(format!(
                "too many files (limit {MAX_ENTRIES})"
            ))),
            false => Ok(WalkAction::Enter),
        }
    }

    fn leave(&mut self, _directory: BorrowedFd<'_>, path: &Path) -> Result<()> {
        if self.pending.last().is_some_and(|entry| entry.path == path) {
            self.pending.pop();
        }
        Ok(())
    }
}

/// Does not follow symlinks. Returns `None` if `name` does not exist.
pub(crate) fn file_type_at(
    parent: BorrowedFd<'_>,
    name: &std::ffi::OsStr,
) -> Result<Option<FileType>> {
    match rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
        Err(rustix::io::Errno::NOENT) => Ok(None),
        other => Ok(Some(FileType::from_raw_mode(other?.st_mode))),
    }
}
