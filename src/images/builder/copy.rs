//! Copies files into the image being built, with the semantics of BuildKit's `COPY`.
//!
//! ```text
//! source     target missing             target is a directory     target is a file
//! file       created                    copied into it            replaced
//! directory  created with mode 0755,    contents copied into it   error
//!            contents copied into it
//! ```
//!
//! A target with a trailing slash is created as a directory first. Existing subdirectories keep their
//! contents and take the metadata of their source; the target itself takes only the time. All access is
//! descriptor-relative, and an existing symlink in the image is replaced, never followed.

pub(crate) mod copy_input;
pub(crate) mod deferred;
pub(crate) mod fingerprint;
pub(crate) mod owner;
pub(crate) mod select;
pub(crate) mod target;

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{AtFlags, FileType, Gid, Mode, OFlags, Timespec, Timestamps, Uid};
use rustix::io::Errno;

use orc_archive::linux::attributes::{DEFAULT_ACL, set_xattr, set_xattrs};
use orc_archive::linux::metadata;
use orc_archive::stream::read_full;
use orc_base::{Context, Error, Result};
use orc_linux::root::Root;
use orc_linux::userns;

use crate::copy::deferred::Deferred;
use crate::copy::owner::Ids;
use crate::executor::cancel::CancelToken;
use crate::source::entry::{Entry, FileStamp, Kind, Meta};
use crate::source::view::{View, file_type_at, open_no_symlinks, relative};
use orc_dockerfile::chmod::Chmod;

/// Files smaller than this are copied with one read and one write.
const SMALL_FILE_BYTES: usize = 256 << 10;
/// The unit of `st_blocks` (stat(3type)), independent of the file system's block size.
const STAT_BLOCK: u64 = 512;
const DIRECTORY: OFlags = OFlags::RDONLY
    .union(OFlags::DIRECTORY)
    .union(OFlags::NOFOLLOW);

/// A file to copy, or a directory with its selected descendants.
#[derive(Debug)]
pub(crate) struct CopySource {
    /// The name it gets when copied into a directory.
    pub(crate) name: OsString,
    /// Relative to the root of its view.
    pub(crate) path: PathBuf,
    pub(crate) entry: Entry,
    pub(crate) descendants: Vec<Entry>,
}

#[derive(Debug)]
pub(crate) struct Copier<'a> {
    root: &'a Root,
    owner: Option<Ids>,
    chmod: Option<&'a Chmod>,
    cancel: &'a CancelToken,
    /// The first destination of each source inode that has several links.
    hard_links: HashMap<(u64, u64), PathBuf>,
    /// Caches the directory that was last written to.
    last_parent: Option<(PathBuf, Arc<OwnedFd>)>,
    changed_file: Option<PathBuf>,
    buffer: Vec<u8>,
}

impl<'a> Copier<'a> {
    /// `owner`, if set, overrides the ownership of the source files.
    pub(crate) fn new(
        root: &'a Root,
        owner: Option<Ids>,
        chmod: Option<&'a Chmod>,
        cancel: &'a CancelToken,
    ) -> Self {
        Self {
            root,
            owner,
            chmod,
            cancel,
            hard_links: HashMap::new(),
            last_parent: None,
            changed_file: None,
            buffer: Vec::new(),
        }
    }

    /// Returns a file that was modified between the scan and the copy, if any.
    pub(crate) fn changed_file(self) -> Option<PathBuf> {
        self.changed_file
    }

    /// Copies `source` to `target`, an unresolved path as written in the Dockerfile.
    /// With `defer`, new directories stay empty, and their contents are returned.
    pub(crate) fn copy(
        &mut self,
        view: &'a View,
        source: &'a CopySource,
        target: &Path,
        defer: bool,
    ) -> Result<Option<Deferred<'a>>> {
        let to = self.prepare_target(source, target)?;
        self.hard_links.clear();
        if !source.entry.is_directory() {
            return self
                .copy_entry(view, &source.path, &source.entry, &to)
                .map(|()| None);
        }
        let (mut directories, mut deferred, mut rest) =
            (Vec::new(), HashMap::new(), source.descendants.as_slice());
        while let Some(entry) = rest.split_off_first() {
            self.cancel.check()?;
            let (from, to) = (source.path.join(&entry.path), to.join(&entry.path));
            if !entry.is_directory() {
                self.copy_entry(view, &from, entry, &to)?;
                continue;
            }
            let is_new = self.create_directory(&to)?;
            if is_new && defer {
                let (inside, after) =
                    rest.split_at(rest.partition_point(|next| next.path.starts_with(&entry.path)));
                deferred.insert(to.clone(), inside);
                rest = after;
            }
            directories.push((from, to, entry, is_new));
        }
        // Done last and deepest first, because creating an entry changes its directory's mtime.
        for (from, to, entry, is_new) in directories.iter().rev() {
            self.copy_directory_metadata(view, from, to, entry, *is_new)?;
        }
        // A root has no time of its own.
        if source.path.file_name().is_some() {
            rustix::fs::futimens(self.open_directory(&to)?, &times(&source.entry.meta))?;
        }
        Ok((!deferred.is_empty()).then(|| Deferred {
            view,
            from: &source.path,
            to,
            directories: deferred,
            owner: self.owner,
            chmod: self.chmod,
            cancel: self.cancel,
        }))
    }

    /// Resolves the destination of `source` and creates its parent directories.
    fn prepare_target(&mut self, source: &CopySource, target: &Path) -> Result<PathBuf> {
        let text = target.as_os_str().as_encoded_bytes();
        let is_directory = text.ends_with(b"/") || text.ends_with(b"/.");
        let ancestor = match is_directory {
            true => target,
            false => target.parent().unwrap_or(Path::new("/")),
        };
        let ancestor = target::resolve(self.root, ancestor)?;
        self.create_parents(&ancestor)?;
        let to = target::resolve(self.root, target)?;
        let existing = target::file_type(self.root, &to)?;
        match (source.entry.is_directory(), existing) {
            (true, Some(FileType::Directory)) => Ok(to),
            (true, Some(_)) => Err(not_a_directory(&to)),
            (true, None) => {
                self.create_parents(&to)?;
                Ok(to)
            }
            (false, Some(FileType::Directory)) => Ok(to.join(&source.name)),
            (false, _) => {
                let parent_path = to.parent().unwrap_or(Path::new(""));
                self.create_parents(parent_path)?;
                Ok(to)
            }
        }
    }

    fn create_parents(&self, path: &Path) -> Result<()> {
        let mode = match self.chmod {
            Some(Chmod::Absolute(mode)) => *mode,
            Some(Chmod::Symbolic(_)) | None => target::IMPLICIT_DIR_MODE,
        };
        target::create_directories(self.root, path, self.owner, mode)
    }

    fn open_directory(&self, path: &Path) -> Result<OwnedFd> {
        open_no_symlinks(self.root.as_fd(), path, DIRECTORY)
    }

    /// Opens the parent directory of `path`, and returns it with the file name.
    fn open_parent<'p>(&mut self, path: &'p Path) -> Result<(Arc<OwnedFd>, &'p OsStr)> {
        let parent_path = path.parent().unwrap_or(Path::new(""));
        let name = path.file_name().unwrap_or_default();
        if let Some((last, fd)) = &self.last_parent
            && last == parent_path
        {
            return Ok((fd.clone(), name));
        }
        let flags = OFlags::PATH | OFlags::DIRECTORY;
        let fd = Arc::new(open_no_symlinks(self.root.as_fd(), parent_path, flags)?);
        self.last_parent = Some((parent_path.to_owned(), fd.clone()));
        Ok((fd, name))
    }

    /// Creates `to` with `create`, replacing any existing entry except a directory.
    fn replace<T>(
        &mut self,
        to: &Path,
        create: impl Fn(&OwnedFd, &OsStr) -> Result<T, Errno>,
    ) -> Result<T> {
        let (parent, name) = self.open_parent(to)?;
        match create(&parent, name) {
            Err(Errno::EXIST) => {
                target::remove_file(&parent, name, to)?;
                Ok(create(&parent, name)?)
            }
            other => Ok(other?),
        }
    }

    /// Returns whether it is new.
    fn create_directory(&mut self, to: &Path) -> Result<bool> {
        let (parent, name) = self.open_parent(to)?;
        match rustix::fs::mkdirat(&*parent, name, Mode::RWXU) {
            Err(Errno::EXIST) => match file_type_at(parent.as_fd().as_fd(), name)? {
                Some(FileType::Directory) => Ok(false),
                _ => Err(not_a_directory(to)),
            },
            other => other
                .map(|()| true)
                .context(|| format!("create directory /{}", to.display())),
        }
    }

    fn copy_directory_metadata(
        &self,
        view: &View,
        from: &Path,
        to: &Path,
        entry: &Entry,
        is_new: bool,
    ) -> Result<()> {
        let dest = self.open_directory(to)?;
        if entry.is_implied && !is_new {
            return Ok(rustix::fs::fchmod(
                &dest,
                Mode::from_raw_mode(entry.meta.mode),
            )?);
        }
        self.set_ownership_and_mode(&dest, &entry.meta, true)?;
        if let Ok(source) = view.open(from, DIRECTORY) {
            let attributes = view.xattrs(source)?;
            set_xattrs(dest.as_fd(), &attributes)?;
            if let Some((name, acl)) = attributes.iter().find(|(name, _)| name == DEFAULT_ACL) {
                set_xattr(dest.as_fd(), name, acl)?;
            }
        }
        if !entry.is_implied {
            rustix::fs::futimens(&dest, &times(&entry.meta))?;
        }
        Ok(())
    }

    fn copy_entry(&mut self, view: &View, from: &Path, entry: &Entry, to: &Path) -> Result<()> {
        let copied = match &entry.kind {
            Kind::File => self.copy_file(view, from, entry, to),
            Kind::Emptied => self.create_empty_file(entry, to),
            Kind::Symlink(text) => self.copy_symlink(text, entry, to),
            Kind::Node(kind) => self.copy_node(*kind, entry, to),
            Kind::Directory => self.create_directory(to).map(drop),
        };
        copied.context(|| format!("copy /{} to /{}", from.display(), to.display()))
    }

    fn copy_file(&mut self, view: &View, from: &Path, entry: &Entry, to: &Path) -> Result<()> {
        let version = &entry.meta.stamp;
        if entry.meta.links > 1 {
            let inode = (version.dev, version.ino);
            if let Some(first) = self.hard_links.get(&inode).cloned() {
                return self.hard_link(&first, to);
            }
            self.hard_links.insert(inode, to.to_owned());
        }
        let source = view.open_file(from)?;
        let dest = self.create_file(to)?;
        self.copy_contents(&source, &dest)?;
        let stat = rustix::fs::fstat(&source)?;
        if FileStamp::from_stat(&stat) != *version {
            self.changed_file.get_or_insert_with(|| from.to_owned());
        }
        let attributes = view.xattrs(&source)?;
        self.set_ownership_and_mode(&dest, &entry.meta, false)?;
        set_xattrs(dest.as_fd(), &attributes)?;
        rustix::fs::futimens(&dest, &times(&entry.meta)).context(|| "set timestamps")
    }

    fn create_empty_file(&mut self, entry: &Entry, to: &Path) -> Result<()> {
        let dest = self.create_file(to)?;
        self.set_ownership_and_mode(&dest, &entry.meta, false)?;
        Ok(rustix::fs::futimens(&dest, &times(&entry.meta))?)
    }

    fn create_file(&mut self, to: &Path) -> Result<File> {
        let flags =
            OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let mode = Mode::RUSR | Mode::WUSR;
        let result = self.replace(to, |parent, name| {
            rustix::fs::openat(parent, name, flags, mode)
        });
        Ok(result?.into())
    }

    /// Large files are copied by the kernel, which reflinks them if the file system supports it.
    fn copy_contents(&mut self, mut source: &File, mut dest: &File) -> Result<()> {
        self.buffer.resize(SMALL_FILE_BYTES, 0);
        let filled = read_full(&mut source, &mut self.buffer)?;
        if filled < SMALL_FILE_BYTES {
            return Ok(dest.write_all(&self.buffer[..filled])?);
        }
        // The file is large. Restart at offset 0, because reflinks work on whole blocks.
        let stat = rustix::fs::fstat(source)?;
        let size = u64::try_from(stat.st_size).unwrap_or(0);
        if u64::try_from(stat.st_blocks).unwrap_or(0) * STAT_BLOCK < size {
            return copy_sparse(source, dest, size);
        }
        source.rewind()?;
        std::io::copy(&mut source, &mut dest)?;
        Ok(())
    }

    fn hard_link(&mut self, first: &Path, to: &Path) -> Result<()> {
        let parent_path = first.parent().unwrap_or(Path::new(""));
        let directory = OFlags::PATH | OFlags::DIRECTORY;
        let source_dir = open_no_symlinks(self.root.as_fd(), parent_path, directory)?;
        let source_name = first.file_name().unwrap_or_default();
        self.replace(to, |parent, name| {
            rustix::fs::linkat(&source_dir, source_name, parent, name, AtFlags::empty())
        })
    }

    fn copy_symlink(&mut self, link_target: &[u8], entry: &Entry, to: &Path) -> Result<()> {
        self.replace(to, |parent, name| {
            rustix::fs::symlinkat(link_target, parent, name)
        })?;
        let (parent, name) = self.open_parent(to)?;
        self.set_owner_and_times(&parent, name, entry)
    }

    fn copy_node(&mut self, kind: FileType, entry: &Entry, to: &Path) -> Result<()> {
        if kind == FileType::CharacterDevice && entry.meta.device == 0 {
            return Err(Error::invalid(
                "character device 0/0 is reserved for overlayfs whiteouts",
            ));
        }
        let mode = Mode::RUSR | Mode::WUSR;
        self.replace(to, |parent, name| {
            rustix::fs::mknodat(parent, name, kind, mode, entry.meta.device)
        })?;
        let (parent, name) = self.open_parent(to)?;
        self.set_owner_and_times(&parent, name, entry)?;
        // The node was just created in a private directory, so this cannot follow a symlink.
        let mode = Mode::from_raw_mode(self.mode(&entry.meta, false));
        rustix::fs::chmodat(&*parent, name, mode, AtFlags::empty())?;
        Ok(())
    }

    /// For symlinks and special files, which cannot be opened without side effects.
    fn set_owner_and_times(&self, parent: &OwnedFd, name: &OsStr, entry: &Entry) -> Result<()> {
        let flags = AtFlags::SYMLINK_NOFOLLOW;
        let (user, group) = self.ids(&entry.meta);
        rustix::fs::chownat(parent, name, user, group, flags)?;
        rustix::fs::utimensat(parent, name, &times(&entry.meta), flags)?;
        Ok(())
    }

    /// The owner is set first, because chown clears set-ID bits and file capabilities.
    fn set_ownership_and_mode(
        &self,
        file: impl AsFd,
        meta: &Meta,
        is_directory: bool,
    ) -> Result<()> {
        let (user, group) = self.ids(meta);
        rustix::fs::fchown(file.as_fd(), user, group).context(|| "set ownership")?;
        let mode = Mode::from_raw_mode(self.mode(meta, is_directory));
        rustix::fs::fchmod(file.as_fd(), mode).context(|| "set permissions")
    }

    fn ids(&self, meta: &Meta) -> (Option<Uid>, Option<Gid>) {
        let (user, group) = self.owner.unwrap_or((meta.uid, meta.gid));
        (userns::mapped_uid(user), userns::mapped_gid(group))
    }

    fn mode(&self, meta: &Meta, is_directory: bool) -> u32 {
        self.chmod
            .map_or(meta.mode, |chmod| chmod.apply(meta.mode, is_directory))
    }
}

/// Copies `source` to `to` in the host's `directory`. A directory gets its own owner and mode too, as its last change.
pub(crate) fn copy_whole(
    view: &View,
    source: &CopySource,
    directory: &Path,
    to: &Path,
    cancel: &CancelToken,
) -> Result<()> {
    let root = Root::open(directory)?;
    let mut copier = Copier::new(&root, None, None, cancel);
    copier.copy(view, source, to, false)?;
    if source.entry.is_directory() {
        let top = copier.open_directory(relative(to))?;
        copier.set_ownership_and_mode(top, &source.entry.meta, true)?;
    }
    Ok(())
}

/// Copies only the data extents, preserving holes.
fn copy_sparse(mut source: &File, mut dest: &File, size: u64) -> Result<()> {
    dest.set_len(size)?;
    for extent in metadata::sparse_map(source, size)?.extents {
        source.seek(SeekFrom::Start(extent.offset))?;
        dest.seek(SeekFrom::Start(extent.offset))?;
        std::io::copy(&mut source.take(extent.length), &mut dest)?;
    }
    Ok(())
}

fn not_a_directory(path: &Path) -> Error {
    Error::invalid(format!("cannot copy to non-directory: /{}", path.display()))
}

fn times(meta: &Meta) -> Timestamps {
    let (seconds, nanos) = meta.stamp.mtime;
    let time = Timespec {
        tv_sec: seconds,
        tv_nsec: nanos,
    };
    Timestamps {
        last_access: time,
        last_modification: time,
    }
}
