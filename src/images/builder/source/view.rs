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
use std::sync::OnceLock;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, ResolveFlags, Stat};

use orc_archive::linux::attributes::{XattrFilter, is_allowed_xattr, is_image_xattr};
use orc_archive::linux::metadata;
use orc_archive::linux::walk::{self, Visitor, WalkAction, WalkEntry};
use orc_base::{Context, Error, Kind as ErrorKind, Result};
use orc_linux::root::Root;

use crate::executor::cancel::CancelToken;
use crate::source::entry::{Entry, Kind, Meta};
use crate::source::links;
use orc_dockerfile::syntax::ignore::Ignore;

/// Maximum number of files in one source.
const MAX_ENTRIES: usize = 2_000_000;

/// A file system root, optionally filtered by an ignore file.
#[derive(Debug)]
pub(crate) struct View {
    root: Root,
    ignore: Option<Ignore>,
    root_owned: bool,
    /// Set for a client's directory: the patterns that the build reads, or none for everything. BuildKit sees nothing
    /// else of it.
    pub(crate) paths_read: OnceLock<Vec<String>>,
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
            paths_read: OnceLock::new(),
        }
    }

    /// Shows the files that `ignore` does not exclude, all owned by root.
    pub(crate) fn for_context(root: Root, ignore: Option<Ignore>) -> Self {
        Self {
            root,
            ignore,
            root_owned: true,
            paths_read: OnceLock::new(),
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
        let excluded = || missing().within("excluded by the ignore file");
        let resolved = match self.root.canonical(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Err(missing()),
            other => relative(&other?).to_owned(),
        };
        if self.ignore.is_some() && resolved != relative(path) {
            links::follow(
                &self.root,
                path,
                &|link| match self.visibility(link, false) {
                    Include::Yes => Ok(()),
                    Include::IfDescendant | Include::No => Err(excluded()),
                },
            )?;
        }
        let fd = self.open(&resolved, OFlags::PATH | OFlags::NOFOLLOW)?;
        let stat = rustix::fs::fstat(&fd)?;
        let is_directory = FileType::from_raw_mode(stat.st_mode) == FileType::Directory;
        let is_visible = match self.visibility(&resolved, is_directory) {
            Include::Yes => true,
            Include::IfDescendant => {
                let all = self.walk(&resolved, &|_, _| Include::Yes, &CancelToken::default())?;
                !all.is_empty()
            }
            Include::No => false,
        };
        if !is_visible {
            return Err(excluded());
        }
        let read_target = || Ok(rustix::fs::readlinkat(&fd, c"", Vec::new())?);
        let kind = entry_kind(&stat, read_target)?.ok_or_else(|| Error::invalid("is a socket"))?;
        let mut entry = self.entry(&resolved, Path::new(""), kind, &stat);
        if self.root_owned && resolved.as_os_str().is_empty() {
            // No client sends the attributes of the context's own directory.
            entry.meta.mode = 0o755;
        }
        Ok(ResolvedPath {
            path: resolved,
            entry,
        })
    }

    /// The entry for `path`, which is relative to `base`.
    fn entry(&self, base: &Path, path: &Path, kind: Kind, stat: &Stat) -> Entry {
        let is_emptied = |ignore: &Ignore| {
            ignore.has_exceptions()
                && ignore.excludes(base.join(path).to_string_lossy().trim_end_matches('/'))
        };
        let is_emptied = kind == Kind::File && self.ignore.as_ref().is_some_and(is_emptied);
        Entry {
            path: path.to_owned(),
            kind: if is_emptied { Kind::Emptied } else { kind },
            meta: Meta::from_stat(stat, self.root_owned),
            is_implied: false,
        }
    }

    /// The extended attributes that are copied with one of its files.
    pub(crate) fn xattrs(&self, file: impl AsFd) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        metadata::selected_xattrs(file.as_fd(), self.xattr_filter())
    }

    pub(crate) fn xattr_filter(&self) -> XattrFilter {
        match (self.is_image(), self.paths_read.get()) {
            (true, _) => is_image_xattr,
            // As in BuildKit, the capabilities that a file has on the client's host do not get into an image.
            (false, Some(_)) => |name| is_allowed_xattr(name) && name.starts_with(b"user."),
            (false, None) => is_allowed_xattr,
        }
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

    pub(crate) fn visibility(&self, path: &Path, is_directory: bool) -> Include {
        match &self.ignore {
            Some(ignore) => apply_ignore(ignore, path, is_directory),
            None => Include::Yes,
        }
    }
}

pub(crate) fn apply_ignore(ignore: &Ignore, path: &Path, is_directory: bool) -> Include {
    let path = path.to_string_lossy();
    match ignore.omits(&path) {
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
    fn visibility(&self, visited: &WalkEntry<'_>) -> Include {
        if self.view.ignore.is_none() {
            return Include::Yes;
        }
        let path = self.base.join(visited.path);
        self.view.visibility(&path, visited.directory.is_some())
    }
}

fn read_link(parent: BorrowedFd<'_>, name: &CStr) -> Result<std::ffi::CString> {
    Ok(rustix::fs::readlinkat(parent, name, Vec::new())?)
}

impl Visitor for Collector<'_> {
    fn visit(&mut self, visited: &WalkEntry<'_>) -> Result<WalkAction> {
        self.cancel.check()?;
        let selection = (self.filter)(visited.path, visited.directory.is_some());
        let verdict = selection.min(self.visibility(visited));
        if verdict == Include::No {
            return Ok(WalkAction::Skip);
        }
        let read_target = || read_link(visited.parent, visited.name);
        let Some(kind) = entry_kind(visited.stat, read_target)? else {
            return Ok(WalkAction::Skip);
        };
        let entry = Entry {
            is_implied: selection == Include::IfDescendant,
            ..self.view.entry(self.base, visited.path, kind, visited.stat)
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
