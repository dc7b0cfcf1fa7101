//! Extracts archive entries into a directory: either a layer into its own empty directory, or plain files
//! into an existing tree that is in use.
//!
//! Every path is resolved through `orc_linux::root`. Each file is created relative to its open parent
//! directory, with flags that refuse to follow or reuse anything, and gets its attributes through its own
//! descriptor or through calls that do not follow symlinks. As in Docker, later entries replace earlier ones,
//! but a directory that replaces a directory keeps the contents. Whiteouts are converted to the overlayfs
//! format. Nothing is synced here: the caller syncs the whole layer before making it visible.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::Write;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, ResolveFlags, XattrFlags};
use rustix::io::Errno;

use orc_base::{Context, Error, Result, Time};
use orc_linux::overlay::opaque_xattr;
use orc_linux::root::Root;
use orc_linux::userns::IdMaps;

use crate::entry::{Device, Entry, EntryKind};
use crate::limits::Limits;
use crate::linux::attributes;
use crate::linux::contents::{self, Data};
use crate::linux::creation::{CreationDefaults, Fixups};
use crate::linux::metadata;
use crate::linux::parents::{Parent, ParentCache};
use crate::linux::path::{self, EntryPath};
use crate::linux::removal;
use crate::reader::write_sparse;
use crate::stream::StreamMonitor;

/// The mode of parent directories that have no entry of their own.
const IMPLIED_MODE: u32 = 0o755;
/// A character device 0:0 hides a name in the lower layers (Documentation/filesystems/overlayfs.rst).
const WHITEOUT_DEVICE: u64 = 0;
const PATH_MAX: usize = 4096;

/// Options for extracting plain files, as opposed to a layer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExtractOptions {
    /// The destination, relative to the root. It must exist.
    pub directory: PathBuf,
    /// Makes it an error to replace a directory with a non-directory, or vice versa.
    pub no_overwrite_dir_non_dir: bool,
    /// Overrides the owner of every entry.
    pub owner: Option<(u32, u32)>,
    /// The user namespace to which the IDs in the archive and in `owner` belong.
    pub ids: Option<IdMaps>,
    /// A prefix of the names in the archive, and its replacement.
    pub rename: Option<(Vec<u8>, Vec<u8>)>,
}

impl ExtractOptions {
    fn renamed(&self, name: &[u8]) -> Vec<u8> {
        crate::name::renamed(name, self.rename.as_ref())
    }

    /// Applies the rename, owner override and ID mapping to an entry.
    fn map_entry(&self, entry: &Entry) -> Entry {
        let owner = self.owner.unwrap_or((entry.uid, entry.gid));
        let (uid, gid) = self.ids.as_ref().map_or(owner, |ids| ids.to_parent(owner));
        let kind = match &entry.kind {
            EntryKind::HardLink(target) => EntryKind::HardLink(self.renamed(target)),
            other => other.clone(),
        };
        Entry {
            name: self.renamed(&entry.name),
            kind,
            uid,
            gid,
            ..entry.clone()
        }
    }
}

/// The attributes of a directory that are set after the last entry.
#[derive(Debug)]
struct Deferred {
    /// Every write into the directory changes it.
    mtime: Time,
    /// The mode of a read-only directory, which an unprivileged user must keep writable.
    mode: Option<Mode>,
    /// The files of the archive must not inherit it.
    default_acl: Option<Vec<u8>>,
}

/// Writes entries into one directory tree.
#[derive(Debug)]
pub struct Unpacker {
    root: Root,
    /// `None` for a layer, in which whiteouts apply.
    options: Option<ExtractOptions>,
    limits: Limits,
    parents: ParentCache,
    /// The default attributes of new files. `None` if other processes may change the tree concurrently.
    defaults: Option<CreationDefaults>,
    /// By [`Self::real_path`], because a later entry may replace a symlink in an entry's own path.
    deferred: BTreeMap<PathBuf, Deferred>,
    /// The size of the names, times and ACLs in `deferred`.
    deferred_bytes: usize,
    holes: Arc<AtomicU64>,
    has_aufs_links: bool,
    /// Set when restoring a backup; see [`Unpacker::exact`].
    exact: bool,
    keeps_zeros: bool,
    /// Whether an entry for the root directory is ignored.
    keeps_root: bool,
    entries: u64,
    /// Received so far.
    compressed_bytes: u64,
    file_bytes: u64,
    has_root: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnpackStats {
    /// Includes whiteouts.
    pub entries: u64,
    /// The total size of all files, including holes.
    pub file_bytes: u64,
    /// Whether an entry described the root directory.
    pub has_root: bool,
}

impl Unpacker {
    /// Unpacks a layer into `directory`, which must be empty and not used by anything else.
    pub fn new(directory: &Path, limits: Limits) -> Result<Self> {
        let root = Root::open(directory)?;
        let defaults = CreationDefaults::probe(&root);
        Ok(Self::with_root(root, None, Some(defaults), limits))
    }

    /// Extracts plain files under `root`. Other processes may change the tree concurrently, but cannot cause
    /// a write outside it.
    pub fn for_files(root: Root, options: ExtractOptions, limits: Limits) -> Self {
        Self::with_root(root, Some(options), None, limits)
    }

    fn with_root(
        root: Root,
        options: Option<ExtractOptions>,
        defaults: Option<CreationDefaults>,
        limits: Limits,
    ) -> Self {
        Self {
            root,
            keeps_root: options.is_some(),
            options,
            limits,
            parents: ParentCache::default(),
            defaults,
            deferred: BTreeMap::new(),
            deferred_bytes: 0,
            holes: Arc::default(),
            has_aufs_links: false,
            exact: false,
            keeps_zeros: false,
            entries: 0,
            compressed_bytes: 0,
            file_bytes: 0,
            has_root: false,
        }
    }

    /// Also restores the root directory and all extended attributes, and does not turn zeros into holes.
    #[must_use]
    pub fn exact(mut self) -> Self {
        (self.exact, self.keeps_root) = (true, false);
        self.keeping_zeros(true)
    }

    /// Leaves the attributes of the root directory as they are.
    #[must_use]
    pub fn keeping_root(mut self) -> Self {
        self.keeps_root = true;
        self
    }

    /// Whether runs of zeros are written instead of becoming holes.
    #[must_use]
    pub fn keeping_zeros(mut self, keeps_zeros: bool) -> Self {
        self.keeps_zeros = keeps_zeros;
        self
    }

    /// Reports the zeros written as holes to `monitor`, for the compression ratio check.
    #[must_use]
    pub fn reporting_holes(mut self, monitor: &StreamMonitor) -> Self {
        self.holes = monitor.holes.clone();
        self
    }

    /// Records how many compressed bytes have been received, which raises the limit on entries.
    pub fn set_compressed_bytes(&mut self, compressed_bytes: u64) {
        self.compressed_bytes = compressed_bytes;
    }

    pub fn write_entry(&mut self, entry: &Entry, data: &mut Data<'_>) -> Result<()> {
        self.entries += 1;
        self.limits
            .check_entries(self.entries, self.compressed_bytes)?;
        let mapped = self
            .options
            .as_ref()
            .map(|options| options.map_entry(entry));
        let entry = mapped.as_ref().unwrap_or(entry);
        let result = self
            .entry_path(&entry.name)
            .and_then(|entry_path| match entry_path {
                EntryPath::Root => self.root_entry(entry),
                EntryPath::File(path) => self.write_file(&path, entry, data),
                EntryPath::Whiteout(path) => self.write_whiteout(&path),
                EntryPath::Opaque(path) => self.write_opaque(&path),
                EntryPath::AufsLink(path) => {
                    self.has_aufs_links = true;
                    self.write_file(&path, entry, data)
                }
                EntryPath::Ignored => Ok(()),
            });
        result.context(|| format!("archive entry {}", path::quoted(&entry.name)))
    }

    /// Adds the entry `name` as a hard link to a file outside the tree.
    pub fn link_file(&mut self, name: &[u8], directory: impl AsFd, file: &OsStr) -> Result<()> {
        let EntryPath::File(path) = self.entry_path(name)? else {
            return Err(Error::invalid(format!(
                "invalid file name {}",
                path::quoted(name)
            )));
        };
        let (parent, last) = self.open_parent(&path)?;
        rustix::fs::linkat(directory, file, &*parent.fd, last, AtFlags::empty())
            .context(|| path::quoted(name))
    }

    /// Prepares a file for [`Self::link_file`].
    pub fn set_file_attributes(&self, file: &File, entry: &Entry) -> Result<()> {
        self.finish_file(file, entry, Fixups::ALL)
    }

    fn entry_path(&self, name: &[u8]) -> Result<EntryPath> {
        let Some(options) = &self.options else {
            return path::parse_layer_name(name);
        };
        Ok(match path::parse_plain_name(name)? {
            EntryPath::File(path) => EntryPath::File(options.directory.join(path)),
            other => other,
        })
    }

    /// Applies the attributes that were deferred until after the last entry.
    pub fn finish(mut self) -> Result<UnpackStats> {
        if self.has_aufs_links {
            self.remove_existing(Path::new(path::AUFS_LINKS))?;
        }
        // Children first, because a parent's mode may deny access to them.
        for (path, deferred) in self.deferred.iter().rev() {
            // Another process may have removed it.
            let Ok(directory) = self.open_directory(path) else {
                continue;
            };
            if let Some(acl) = &deferred.default_acl {
                attributes::set_xattr(directory.as_fd(), attributes::DEFAULT_ACL, acl).context(
                    || {
                        format!(
                            "archive entry {}",
                            path::quoted(path.as_os_str().as_bytes())
                        )
                    },
                )?;
            }
            rustix::fs::futimens(&directory, &attributes::times(deferred.mtime))
                .context(|| format!("set timestamps of {}", path.display()))?;
            if let Some(mode) = deferred.mode {
                rustix::fs::fchmod(&directory, mode)
                    .context(|| format!("set permissions of {}", path.display()))?;
            }
        }
        Ok(UnpackStats {
            entries: self.entries,
            file_bytes: self.file_bytes,
            has_root: self.has_root,
        })
    }

    fn root_entry(&mut self, entry: &Entry) -> Result<()> {
        if entry.kind != EntryKind::Directory {
            return Err(Error::invalid(
                "cannot replace the root directory with a non-directory",
            ));
        }
        if self.keeps_root {
            return Ok(());
        }
        self.has_root = true;
        self.parents.clear();
        self.set_directory_attributes(Path::new(""), entry, Fixups::ALL)
    }

    fn write_file(&mut self, path: &Path, entry: &Entry, data: &mut Data<'_>) -> Result<()> {
        let (parent, name) = self.open_parent(path)?;
        let (mode, fixups) = self.plan_creation(entry, &parent);
        let parent = &parent.fd;
        match &entry.kind {
            EntryKind::Directory => self.write_directory(path, parent, name, entry, (mode, fixups)),
            EntryKind::File(size) => {
                self.count_file_bytes(*size)?;
                let file = self.create_file(path, parent, name, mode)?;
                if self.keeps_zeros {
                    data(&mut |bytes| Ok((&file).write_all(bytes)?))?;
                } else {
                    contents::write(&file, data, &self.holes)?;
                }
                self.finish_file(&file, entry, fixups)
            }
            EntryKind::Sparse(map) => {
                self.count_file_bytes(map.size)?;
                let file = self.create_file(path, parent, name, mode)?;
                write_sparse(&file, map, data)?;
                self.finish_file(&file, entry, fixups)
            }
            EntryKind::Symlink(target) => {
                let target = OsStr::from_bytes(target);
                self.create_or_replace(path, || rustix::fs::symlinkat(target, &**parent, name))?;
                attributes::set_owner_and_times_at(parent, name, entry, fixups)
            }
            EntryKind::HardLink(target) => self.write_hard_link(path, parent, name, target),
            EntryKind::Fifo => {
                self.write_special_file(path, parent, name, entry, FileType::Fifo, None)
            }
            EntryKind::Char(device) => {
                let kind = FileType::CharacterDevice;
                self.write_special_file(path, parent, name, entry, kind, Some(*device))
            }
            EntryKind::Block(device) => {
                let kind = FileType::BlockDevice;
                self.write_special_file(path, parent, name, entry, kind, Some(*device))
            }
        }
    }

    fn finish_file(&self, file: &File, entry: &Entry, fixups: Fixups) -> Result<()> {
        attributes::apply_all(file, entry, fixups)?;
        if self.exact {
            attributes::restore_xattrs(
                file.as_fd(),
                &metadata::xattr_names(file.as_fd())?,
                &entry.xattrs,
            )?;
        }
        Ok(())
    }

    /// Returns the mode to create a file with in `parent`, and the remaining fixups.
    fn plan_creation(&self, entry: &Entry, parent: &Parent) -> (Mode, Fixups) {
        match (&self.defaults, &entry.kind) {
            (Some(defaults), _) => defaults.plan(entry, parent.has_defaults),
            (None, EntryKind::Directory) => (Mode::RWXU, Fixups::ALL),
            (None, _) => (Mode::RUSR | Mode::WUSR, Fixups::ALL),
        }
    }

    fn count_file_bytes(&mut self, bytes: u64) -> Result<()> {
        self.file_bytes = self.file_bytes.saturating_add(bytes);
        self.limits.check_file_bytes(self.file_bytes)
    }

    /// Opens the parent directory of `path`, creating it if needed. Also returns the last component.
    fn open_parent<'p>(&mut self, path: &'p Path) -> Result<(Parent, &'p OsStr)> {
        let directory = path.parent().unwrap_or(Path::new(""));
        let name = path.file_name().unwrap_or_default();
        if let Some(parent) = self.parents.get(directory) {
            return Ok((parent, name));
        }
        let fd = match self.open_from_cached_parent(directory) {
            Some(fd) => fd,
            None => self.create_directories(directory)?,
        };
        let has_defaults = match &self.defaults {
            Some(defaults) => defaults.applies_in(&fd)?,
            None => {
                // Another process may have moved the cached directories.
                self.parents.clear();
                false
            }
        };
        let fd = Arc::new(fd);
        let parent = Parent { fd, has_defaults };
        self.parents.put(directory, parent.clone());
        Ok((parent, name))
    }

    /// Fast path: opens a directory relative to its cached parent, unless it is a symlink. Only used when no
    /// other process can move directories.
    fn open_from_cached_parent(&mut self, directory: &Path) -> Option<OwnedFd> {
        self.defaults?;
        let parent = self.parents.get(directory.parent()?)?;
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        rustix::fs::openat(&*parent.fd, directory.file_name()?, flags, Mode::empty()).ok()
    }

    fn create_directories(&self, path: &Path) -> Result<OwnedFd> {
        // No legitimate layer does this, whereas a container's own symlinks may point anywhere.
        if self.options.is_none() && self.root.climbs_out(path)? {
            return Err(Error::invalid(
                "path escapes the layer root through a symlink",
            ));
        }
        let create = || self.root.create_dir_all(path, IMPLIED_MODE);
        create().or_else(|error| {
            match self.options.is_none() && self.replace_whiteout_ancestor(path)? {
                true => create(),
                false => Err(error.within("create the parent directory")),
            }
        })
    }

    /// Replaces the first whiteout among the ancestors of `path` with an opaque directory, because the layer
    /// deletes and then recreates it. Returns whether there was one.
    fn replace_whiteout_ancestor(&self, path: &Path) -> Result<bool> {
        let ancestors: Vec<_> = path
            .ancestors()
            .filter(|ancestor| ancestor.file_name().is_some())
            .collect();
        for prefix in ancestors.into_iter().rev() {
            let Ok((parent, name)) = self.root.parent_of(prefix) else {
                return Ok(false);
            };
            if existing(&parent, name)? == Some(Existing::Whiteout) {
                rustix::fs::unlinkat(&parent, name, AtFlags::empty())?;
                rustix::fs::mkdirat(&parent, name, Mode::from_raw_mode(IMPLIED_MODE))?;
                set_opaque(&self.open_directory(prefix)?)?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Runs `create`. On `EEXIST`, removes the existing file and retries once.
    fn create_or_replace<T>(
        &mut self,
        path: &Path,
        create: impl Fn() -> Result<T, Errno>,
    ) -> Result<T> {
        match create() {
            Err(Errno::EXIST) => {
                self.check_overwrite(path, false)?;
                self.remove_existing(path)?;
                Ok(create()?)
            }
            other => Ok(other?),
        }
    }

    /// Enforces `no_overwrite_dir_non_dir`. Symlinks are not followed, so they count as non-directories.
    fn check_overwrite(&self, path: &Path, is_directory: bool) -> Result<()> {
        if !self
            .options
            .as_ref()
            .is_some_and(|options| options.no_overwrite_dir_non_dir)
        {
            return Ok(());
        }
        let (parent, name) = self.root.parent_of(path)?;
        let quoted = path::quoted(path.as_os_str().as_bytes());
        match (existing(&parent, name)?, is_directory) {
            (Some(Existing::Directory), false) => Err(Error::invalid(format!(
                "cannot overwrite directory {quoted} with non-directory"
            ))),
            (Some(Existing::Whiteout | Existing::Other), true) => Err(Error::invalid(format!(
                "cannot overwrite non-directory {quoted} with directory"
            ))),
            _ => Ok(()),
        }
    }

    fn remove_existing(&mut self, path: &Path) -> Result<()> {
        let (parent, name) = self.root.parent_of(path)?;
        // Cached directories may be inside the tree that is removed.
        self.parents.clear();
        if existing(&parent, name)? == Some(Existing::Directory) {
            let removed = self.real_path(path);
            while let Some((path, _)) = self.deferred.range::<PathBuf, _>(&removed..).next()
                && path.starts_with(&removed)
            {
                self.deferred.remove(&path.clone());
            }
        }
        removal::remove_at(parent.as_fd(), name)
    }

    /// `path` relative to the root, with the symlinks among its parents resolved if the result fits `PATH_MAX`.
    fn real_path(&self, path: &Path) -> PathBuf {
        let parent = path.parent().unwrap_or(path);
        let (flags, resolve) = (
            OFlags::PATH | OFlags::CLOEXEC,
            ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS,
        );
        let resolved = match rustix::fs::openat2(&self.root, parent, flags, Mode::empty(), resolve)
        {
            Err(Errno::LOOP) => self.root.canonical(parent).ok(),
            _ => None,
        };
        let resolved = resolved
            .map(|parent| parent.join(path.file_name().unwrap_or_default()))
            .filter(|path| path.as_os_str().len() < PATH_MAX);
        let parts = resolved.as_deref().unwrap_or(path).components();
        parts
            .filter(|part| !matches!(part, Component::RootDir | Component::CurDir))
            .collect()
    }

    fn create_file(
        &mut self,
        path: &Path,
        parent: &OwnedFd,
        name: &OsStr,
        mode: Mode,
    ) -> Result<File> {
        let flags =
            OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file =
            self.create_or_replace(path, || rustix::fs::openat(parent, name, flags, mode))?;
        Ok(file.into())
    }

    fn write_directory(
        &mut self,
        path: &Path,
        parent: &OwnedFd,
        name: &OsStr,
        entry: &Entry,
        (mode, fixups): (Mode, Fixups),
    ) -> Result<()> {
        let real_path = self.real_path(path);
        let create = || rustix::fs::mkdirat(parent, name, mode | Mode::RWXU);
        let mut fixups = Fixups {
            mode: fixups.mode || !mode.contains(Mode::RWXU),
            ..fixups
        };
        match create() {
            Err(Errno::EXIST) => match existing(parent, name)? {
                Some(Existing::Directory) => {
                    fixups = Fixups::ALL;
                    // Its group may change, which affects the defaults of new files in it.
                    self.parents.clear();
                }
                Some(Existing::Whiteout) if self.options.is_none() => {
                    self.create_or_replace(path, create)?;
                    set_opaque(&self.open_directory(path)?)?;
                }
                _ => {
                    self.check_overwrite(path, true)?;
                    self.create_or_replace(path, create)?;
                }
            },
            other => other?,
        }
        self.set_directory_attributes(&real_path, entry, fixups)
    }

    fn set_directory_attributes(
        &mut self,
        path: &Path,
        entry: &Entry,
        fixups: Fixups,
    ) -> Result<()> {
        let mut deferred = Deferred {
            mtime: entry.mtime,
            mode: None,
            default_acl: self
                .deferred
                .remove(path)
                .and_then(|earlier| earlier.default_acl),
        };
        if fixups != Fixups::NONE || !entry.xattrs.is_empty() {
            let directory = self.open_directory(path)?;
            attributes::apply_owner_and_mode(directory.as_fd(), entry, fixups)?;
            let mode = attributes::mode(entry);
            if !mode.contains(Mode::RWXU) && !rustix::process::geteuid().is_root() {
                rustix::fs::fchmod(&directory, mode | Mode::RWXU)?;
                deferred.mode = Some(mode);
            }
            if self.exact {
                attributes::restore_xattrs(
                    directory.as_fd(),
                    &metadata::xattr_names(directory.as_fd())?,
                    &entry.xattrs,
                )?;
            } else {
                attributes::set_xattrs(directory.as_fd(), &entry.xattrs)?;
            }
        }
        self.deferred_bytes += path.as_os_str().len() + size_of::<(PathBuf, Time)>();
        for (name, acl) in &entry.xattrs {
            if name == attributes::DEFAULT_ACL {
                self.deferred_bytes += acl.len();
                deferred.default_acl = Some(acl.clone());
            }
        }
        self.limits.check_directory_names(self.deferred_bytes)?;
        self.deferred.insert(path.to_owned(), deferred);
        Ok(())
    }

    /// Does not follow a symlink in the last component.
    fn open_directory(&self, path: &Path) -> Result<OwnedFd> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW;
        self.root.open_at(path, flags, Mode::empty())
    }

    fn write_hard_link(
        &mut self,
        path: &Path,
        parent: &OwnedFd,
        name: &OsStr,
        target: &[u8],
    ) -> Result<()> {
        let missing = || {
            Error::invalid(format!(
                "hard link target {} is not a file in this layer",
                path::quoted(target)
            ))
        };
        let target_path = path::link_target(target)?;
        let target_path = match &self.options {
            Some(options) => options.directory.join(target_path),
            None => target_path,
        };
        let target = self.root.parent_of(&target_path).map_err(|_| missing())?;
        match existing(&target.0, target.1)? {
            Some(Existing::Other) => {}
            // A volume may hold the layers of a nested engine, whose whiteouts share one inode.
            Some(Existing::Whiteout) if self.exact => {}
            _ => return Err(missing()),
        }
        if inode(&target.0, target.1)? == inode(parent, name)? {
            return Ok(());
        }
        let link = || rustix::fs::linkat(&target.0, target.1, parent, name, AtFlags::empty());
        self.create_or_replace(path, link).map_err(|error| {
            // Removing the existing file may have removed the target too, if it was inside it.
            match inode(&target.0, target.1) {
                Ok(None) => missing(),
                _ => error,
            }
        })
    }

    fn write_special_file(
        &mut self,
        path: &Path,
        parent: &OwnedFd,
        name: &OsStr,
        entry: &Entry,
        kind: FileType,
        device: Option<Device>,
    ) -> Result<()> {
        let device = device.map_or(0, |numbers| {
            rustix::fs::makedev(numbers.major, numbers.minor)
        });
        // Skipping it is harmless: layers are mounted with `nodev`, so it could not have been opened.
        if orc_linux::userns::is_mknod_forbidden(kind, device) {
            return Ok(());
        }
        let mode = Mode::RUSR | Mode::WUSR;
        let create = || rustix::fs::mknodat(parent, name, kind, mode, device);
        self.create_or_replace(path, create)
            .context(|| "create the special file")?;
        attributes::set_owner_and_times_at(parent, name, entry, Fixups::ALL)?;
        // chmod only changes the ctime, so the mtime that was just set is preserved.
        attributes::set_node_mode(parent, name, kind, entry)
    }

    fn write_whiteout(&mut self, path: &Path) -> Result<()> {
        let (parent, name) = self.open_parent(path)?;
        let parent = parent.fd;
        match existing(&parent, name)? {
            // A whiteout only applies to lower layers, so this layer's own files stay.
            Some(Existing::Directory) => set_opaque(&self.open_directory(path)?),
            Some(_) => Ok(()),
            None => {
                let kind = FileType::CharacterDevice;
                rustix::fs::mknodat(&*parent, name, kind, Mode::empty(), WHITEOUT_DEVICE)
                    .context(|| "create the whiteout")
            }
        }
    }

    fn write_opaque(&mut self, path: &Path) -> Result<()> {
        let directory = self.create_directories(path)?;
        drop(directory);
        // Follows symlinks, as for any other entry in that directory.
        let flags = OFlags::RDONLY | OFlags::DIRECTORY;
        let directory = self.root.open_at(path, flags, Mode::empty())?;
        set_opaque(&directory)
    }
}

/// The type of the file that is already at an entry's path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Existing {
    Directory,
    Whiteout,
    Other,
}

fn existing(parent: &OwnedFd, name: &OsStr) -> Result<Option<Existing>> {
    let stat = match rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => return Ok(None),
        other => other?,
    };
    Ok(Some(match FileType::from_raw_mode(stat.st_mode) {
        FileType::Directory => Existing::Directory,
        FileType::CharacterDevice if stat.st_rdev == WHITEOUT_DEVICE => Existing::Whiteout,
        _ => Existing::Other,
    }))
}

fn inode(parent: &OwnedFd, name: &OsStr) -> Result<Option<u64>> {
    match rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => Ok(None),
        other => Ok(Some(other?.st_ino)),
    }
}

fn set_opaque(directory: &OwnedFd) -> Result<()> {
    rustix::fs::fsetxattr(directory, opaque_xattr(), b"y", XattrFlags::empty())
        .context(|| "mark the directory as opaque")
}
