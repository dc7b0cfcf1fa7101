//! Lists a sent directory, and turns one version of it into another. Everything here blocks.
//!
//! Times do not count, nor do directories without files: a runtime creates those as mount points.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CString;
use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use orc_archive::linux::attributes::set_xattr;
use orc_archive::linux::metadata;
use orc_archive::linux::walk::{Visitor, WalkAction, WalkEntry, walk};
use orc_base::failpoint::failpoint;
use orc_base::{Context, Error, Result};
use orc_host::volume::project_files::{CODE_LINK_TIME, CODE_XATTR, UNSEALED};
use orc_linux::lease::is_open_for_writing;
use orc_linux::root::Root;
use orc_notation::digest::{Digest, Hasher};
use rustix::fs::{AtFlags, FileType, Gid, Mode, OFlags, RenameFlags, Stat, Uid, renameat_with};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

/// Python writes one next to the code that it imports, and rebuilds it when that changes.
pub(super) const BYTECODE_CACHE: &str = "__pycache__";
/// ext4 stores a value of this length in the inode.
const SEAL_DIGITS: usize = 32;

/// Of all entries but directories.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Size {
    pub(super) files: u64,
    pub(super) bytes: u64,
}

impl Size {
    pub(super) const MAX: Self = Self {
        files: u64::MAX,
        bytes: u64::MAX,
    };
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    /// With the file type.
    pub(super) mode: u32,
    pub(super) owner: (u32, u32),
    /// A digest, or the target of a link. Empty until it is read.
    pub(super) content: Vec<u8>,
    /// The value of [`CODE_XATTR`], or what a link with [`CODE_LINK_TIME`] would have there. Complete once it is read.
    pub(super) seal: Option<Vec<u8>>,
}

/// It covers the path, because a service's copy of a file is data.
pub(super) fn seal(path: &Path, content: &[u8]) -> Vec<u8> {
    let sealed = [path.as_os_str().as_bytes(), b"\0", content].concat();
    Digest::of(&sealed).hex().as_bytes()[..SEAL_DIGITS].to_vec()
}

pub(super) fn digest(file: &mut File) -> Result<Vec<u8>> {
    let mut hasher = Hasher::sha256();
    std::io::copy(file, &mut hasher)?;
    Ok(hasher.finish().hex().into())
}

/// The inode, size and change time of a file, which any write changes.
pub(super) type Stamp = [i128; 4];

pub(super) fn stamp(stat: &Stat) -> Stamp {
    [
        stat.st_ino.into(),
        stat.st_size.into(),
        stat.st_ctime.into(),
        stat.st_ctime_nsec.into(),
    ]
}

impl Entry {
    pub(super) fn new(stat: &Stat) -> Self {
        Self {
            mode: stat.st_mode,
            owner: (stat.st_uid, stat.st_gid),
            content: Vec::new(),
            seal: (FileType::from_raw_mode(stat.st_mode) == FileType::Symlink
                && stat.st_mtime == CODE_LINK_TIME)
                .then(Vec::new),
        }
    }

    /// A link cannot be written to, only replaced, so its time is all the proof that it needs.
    pub(super) fn set_target(&mut self, path: &Path, target: CString) {
        self.content = target.into_bytes();
        self.seal = self.seal.is_some().then(|| seal(path, &self.content));
    }

    pub(super) fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.mode)
    }

    pub(super) fn is_directory(&self) -> bool {
        self.kind() == FileType::Directory
    }

    /// Whether it was sent as code, and has not been written to.
    pub(super) fn is_code(&self, path: &Path) -> bool {
        let found = self.seal.as_ref();
        found.is_some_and(|found| *found == seal(path, &self.content))
    }
}

/// Parents sort before their contents. The directory itself has the empty path.
#[derive(Default)]
pub(super) struct Listing {
    pub(super) entries: BTreeMap<PathBuf, Entry>,
    empty_directories: BTreeMap<PathBuf, Entry>,
    /// Of each file.
    stamps: Vec<Stamp>,
    pub(super) size: Size,
}

struct Lister {
    listing: Listing,
    limit: Size,
}

impl Visitor for Lister {
    fn visit(&mut self, entry: &WalkEntry<'_>) -> Result<WalkAction> {
        let (listing, stat) = (&mut self.listing, entry.stat);
        if entry.kind() != FileType::Directory {
            listing.size.files += 1;
            listing.size.bytes += stat.st_size.cast_unsigned();
            listing.stamps.push(stamp(stat));
        } else if entry.path.ends_with(BYTECODE_CACHE) {
            return Ok(WalkAction::Skip);
        }
        if listing.size.files > self.limit.files || listing.size.bytes > self.limit.bytes {
            return Err(Error::exhausted("the directory has grown"));
        }
        listing.entries.insert(entry.path.into(), Entry::new(stat));
        Ok(WalkAction::Enter)
    }
}

pub(super) fn open_file(root: &Root, path: &Path) -> Result<File> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK;
    Ok(root.open_at(path, flags, Mode::empty())?.into())
}

impl Listing {
    /// Reads no content. Fails as soon as the directory exceeds `limit`.
    pub(super) fn new(directory: &Path, limit: Size) -> Result<Self> {
        let (root, listing) = (File::open(directory)?, Self::default());
        let mut lister = Lister { listing, limit };
        walk(root.as_fd(), &mut lister)?;
        let mut listing = lister.listing;
        let own = Entry::new(&rustix::fs::fstat(&root)?);
        listing.entries.insert(PathBuf::new(), own);
        let files = listing.entries.iter().filter(|(_, it)| !it.is_directory());
        let filled = files.flat_map(|(path, _)| path.ancestors());
        let filled = BTreeSet::from_iter(filled.map(Path::to_owned));
        let empty = listing
            .entries
            .extract_if(.., |path, _| !filled.contains(path));
        listing.empty_directories = empty.collect();
        Ok(listing)
    }

    /// Adds the contents.
    pub(super) fn read(mut self, directory: &Path) -> Result<Self> {
        let root = Root::open(directory)?;
        for (path, entry) in &mut self.entries {
            match entry.kind() {
                FileType::RegularFile => {
                    let mut file = open_file(&root, path)?;
                    entry.content = digest(&mut file)?;
                    entry.seal = metadata::xattr(file.as_fd(), CODE_XATTR)?;
                }
                FileType::Symlink => {
                    let (parent, name) = root.parent_of(path)?;
                    entry.set_target(path, rustix::fs::readlinkat(parent, name, Vec::new())?);
                }
                _ => {}
            }
        }
        Ok(self)
    }

    /// A part of a directory, for [`Self::apply`].
    pub(super) fn of(entries: BTreeMap<PathBuf, Entry>) -> Self {
        Self {
            entries,
            ..Self::default()
        }
    }

    pub(super) fn get(&self, path: &Path) -> Option<&Entry> {
        self.entries.get(path).or(self.empty_directories.get(path))
    }

    pub(super) fn code(&self) -> impl Iterator<Item = (&PathBuf, &Entry)> {
        self.entries.iter().filter(|(path, it)| it.is_code(path))
    }

    /// Seals the files that a client has marked as code.
    pub(super) fn seal_code(&mut self, directory: &Path) -> Result<()> {
        let root = Root::open(directory)?;
        for (path, entry) in &mut self.entries {
            if entry.seal.as_deref() == Some(UNSEALED) {
                let value = entry.seal.insert(seal(path, &entry.content));
                set_xattr(open_file(&root, path)?.as_fd(), CODE_XATTR, value)?;
            }
        }
        Ok(())
    }

    pub(super) fn digest(&self) -> String {
        let mut hasher = Hasher::sha256();
        for (path, entry) in &self.entries {
            let attributes = format!("{:o} {}:{}", entry.mode, entry.owner.0, entry.owner.1);
            for part in [
                path.as_os_str().as_bytes(),
                attributes.as_bytes(),
                &entry.content,
            ] {
                hasher.update(part);
                hasher.update(&[0]);
            }
        }
        hasher.finish().hex().to_owned()
    }

    /// Whether an interrupted [`Self::apply`] between these versions can have left it.
    pub(super) fn is_mix_of(&self, versions: &[Self]) -> bool {
        let has_all = |path| versions.iter().all(|one| one.entries.contains_key(path));
        let files = versions.iter().take(1).flat_map(|one| &one.entries);
        let mut common = files.filter(|(path, entry)| !entry.is_directory() && has_all(*path));
        common.all(|(path, _)| self.entries.contains_key(path))
            && self.entries.iter().all(|(path, entry)| {
                let mut versions = versions.iter();
                versions.any(|one| one.entries.get(path) == Some(entry))
            })
    }

    /// Fails if the directory has changed since it was listed, and as [`Self::check_closed`] does.
    pub(super) fn check_unchanged(&self, directory: &Path, new: &Self) -> Result<()> {
        let now = Self::new(directory, self.size)?;
        if now.stamps != self.stamps || !now.entries.keys().eq(self.entries.keys()) {
            return Err(Error::conflict("its files have changed"));
        }
        self.check_closed(directory, new)
    }

    /// Fails if a file that differs in `new` is open for writing, because replacing it would lose the next write.
    pub(super) fn check_closed(&self, directory: &Path, new: &Self) -> Result<()> {
        let root = Root::open(directory)?;
        for (path, entry) in &self.entries {
            if entry.kind() == FileType::RegularFile
                && new.entries.get(path) != Some(entry)
                && is_open_for_writing(open_file(&root, path)?.as_fd())
            {
                return Err(Error::conflict(format!(
                    "{} is open for writing",
                    path.display()
                )));
            }
        }
        Ok(())
    }

    /// Turns `directory` into `new`, and touches only what differs. It takes the files out of `staged`, a copy of `new` on
    /// the same file system.
    pub(super) fn apply(&self, directory: &Path, new: &Self, staged: &Path) -> Result<()> {
        let (root, staged) = (Root::open(directory)?, Root::open(staged)?);
        for (path, entry) in self.entries.iter().rev() {
            if new
                .get(path)
                .is_none_or(|new| new.is_directory() && !entry.is_directory())
            {
                let ((parent, name), mut flags) = (root.parent_of(path)?, AtFlags::empty());
                flags.set(AtFlags::REMOVEDIR, entry.is_directory());
                match rustix::fs::unlinkat(parent, name, flags) {
                    // It holds a mount point or a cache.
                    Err(Errno::NOTEMPTY) => {}
                    removed => removed.context(|| format!("remove {}", path.display()))?,
                }
            }
        }
        for (path, entry) in new.entries.iter().chain(&new.empty_directories) {
            let old = self.get(path);
            let has_directory = old.is_some_and(Entry::is_directory);
            if old == Some(entry) || has_directory && !new.entries.contains_key(path) {
                continue;
            }
            if entry.is_directory() {
                root.create_dir_all(Path::new("/").join(path), 0o700)?;
                let opened = open_file(&root, &Path::new("/").join(path))?;
                let (uid, gid) = (Uid::from_raw(entry.owner.0), Gid::from_raw(entry.owner.1));
                rustix::fs::fchown(&opened, Some(uid), Some(gid))?;
                rustix::fs::fchmod(&opened, Mode::from_raw_mode(entry.mode))?;
                continue;
            }
            if has_directory {
                root.remove_all(path)?;
            }
            let mut flags = RenameFlags::empty();
            flags.set(RenameFlags::NOREPLACE, old.is_none());
            let ((from, name), (to, _)) = (staged.parent_of(path)?, root.parent_of(path)?);
            renameat_with(from, name, to, name, flags)
                .context(|| format!("replace {}", path.display()))?;
            failpoint("sent", "replaced");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
