//! The directory tree of an image, in memory.

use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use orc_base::clock::SystemClock;
use orc_base::{Clock, Time};
use rustix::fs::{FileType, Mode};

use crate::entry::{Device, Entry, EntryKind};
use crate::linux::attributes::{ACCESS_ACL, DEFAULT_ACL, is_allowed_xattr};
use crate::linux::path::{self, EntryPath};

/// The only directory in an image's root, which has the layer. A path through it fails if the image is not
/// mounted, whereas the mount point would look like an empty layer.
pub const LAYER_DIRECTORY: &str = "fs";
pub(super) const IMAGE_ROOT: usize = 0;
const ROOT: usize = 1;
const OPAQUE: &[u8] = b"trusted.overlay.opaque";
/// overlayfs must be able to copy a file up, so these limits are within those of ext4, XFS and Btrfs.
const MAX_XATTR_BYTES: usize = 2048;
const MAX_SYMLINK_BYTES: usize = 1023;

pub(super) struct Inode {
    pub(super) kind: FileType,
    pub(super) mode: u32,
    pub(super) owner: (u32, u32),
    pub(super) mtime: Time,
    pub(super) xattrs: BTreeMap<Vec<u8>, Vec<u8>>,
    pub(super) links: u32,
    pub(super) size: u64,
    /// The first block of the contents, or the device number.
    pub(super) address: u32,
}

impl Inode {
    /// An inode without an entry of its own.
    fn implied(kind: FileType, mode: u32) -> Self {
        Self {
            kind,
            mode,
            owner: (0, 0),
            mtime: SystemClock.now(),
            xattrs: BTreeMap::new(),
            links: 0,
            size: 0,
            address: 0,
        }
    }

    fn from_entry(entry: &Entry, block: u32) -> Option<Self> {
        let (kind, size, address) = match &entry.kind {
            EntryKind::Directory => (FileType::Directory, 0, 0),
            EntryKind::File(size) => (FileType::RegularFile, *size, block),
            EntryKind::Symlink(target)
                if (1..=MAX_SYMLINK_BYTES).contains(&target.len()) && !target.contains(&0) =>
            {
                (FileType::Symlink, target.len() as u64, block)
            }
            EntryKind::Char(device) => (FileType::CharacterDevice, 0, device_number(*device)?),
            EntryKind::Block(device) => (FileType::BlockDevice, 0, device_number(*device)?),
            EntryKind::Fifo => (FileType::Fifo, 0, 0),
            EntryKind::Symlink(_) | EntryKind::Sparse(_) | EntryKind::HardLink(_) => return None,
        };
        let has_xattrs = matches!(kind, FileType::Directory | FileType::RegularFile);
        Some(Self {
            kind,
            mode: if kind == FileType::Symlink {
                0o777
            } else {
                entry.mode & 0o7777
            },
            owner: (entry.uid, entry.gid),
            mtime: entry.mtime,
            xattrs: if has_xattrs {
                xattrs(entry)?
            } else {
                BTreeMap::new()
            },
            links: 0,
            size,
            address,
        })
    }
}

/// The kernel's `new_encode_dev`. 0:0 would be a whiteout.
fn device_number(Device { major, minor }: Device) -> Option<u32> {
    (major < 1 << 12 && minor < 1 << 20 && (major, minor) != (0, 0))
        .then_some((minor & 0xff) | major << 8 | (minor & !0xff) << 12)
}

/// The attributes that a layer keeps. `None` if setxattr(2) might refuse or convert one of them.
fn xattrs(entry: &Entry) -> Option<BTreeMap<Vec<u8>, Vec<u8>>> {
    let (mut kept, mut bytes) = (BTreeMap::new(), 0);
    for (name, value) in &entry.xattrs {
        let is_ordinary = match name.as_slice() {
            ACCESS_ACL | DEFAULT_ACL => false,
            name if !is_allowed_xattr(name) => continue,
            // `VFS_CAP_REVISION_2`, which names no user namespace.
            b"security.capability" => value.len() == 20 && matches!(value[..4], [0 | 1, 0, 0, 2]),
            name => name != b"user." && name.len() <= 255 && !name.contains(&0),
        };
        // ext4 needs up to 24 bytes for an attribute's header and padding.
        bytes += name.len() + value.len() + 24;
        if !is_ordinary || bytes > MAX_XATTR_BYTES {
            return None;
        }
        kept.insert(name.clone(), value.clone());
    }
    Some(kept)
}

pub(super) struct Tree {
    pub(super) inodes: Vec<Inode>,
    /// The inode of each name in each directory, including `.` and `..`.
    pub(super) names: BTreeMap<(usize, Vec<u8>), usize>,
    pub(super) has_root: bool,
}

impl Tree {
    pub(super) fn new() -> Self {
        let directory = || Inode::implied(FileType::Directory, 0o755);
        let mut tree = Self {
            inodes: vec![directory()],
            names: BTreeMap::new(),
            has_root: false,
        };
        tree.link(IMAGE_ROOT, b".", IMAGE_ROOT);
        tree.link(IMAGE_ROOT, b"..", IMAGE_ROOT);
        tree.create(IMAGE_ROOT, LAYER_DIRECTORY.as_bytes(), directory());
        tree
    }

    /// Adds an entry whose contents begin at `block`. After `None`, the tree must not be used.
    pub(super) fn add(&mut self, entry: &Entry, block: u32) -> Option<()> {
        match (path::parse_layer_name(&entry.name).ok()?, &entry.kind) {
            (EntryPath::Root, EntryKind::Directory) => {
                self.has_root = true;
                self.set_directory(ROOT, entry)
            }
            (EntryPath::File(path), EntryKind::Directory) => {
                let (parent, name) = self.parent(&path)?;
                match self.find(parent, name) {
                    Some(existing) => self.set_directory(existing, entry),
                    None => self
                        .create(parent, name, Inode::from_entry(entry, block)?)
                        .map(drop),
                }
            }
            (EntryPath::File(path), EntryKind::HardLink(target)) => {
                let target = path::link_target(target).ok()?;
                let target = target
                    .iter()
                    .try_fold(ROOT, |parent, name| self.find(parent, name.as_bytes()))?;
                let (parent, name) = self.parent(&path)?;
                (self.inodes[target].kind == FileType::RegularFile)
                    .then(|| self.link(parent, name, target))?
            }
            (EntryPath::File(path), _) => {
                let (parent, name) = self.parent(&path)?;
                self.create(parent, name, Inode::from_entry(entry, block)?)
                    .map(drop)
            }
            (EntryPath::Whiteout(path), EntryKind::File(0)) => {
                let (parent, name) = self.parent(&path)?;
                self.create(parent, name, Inode::implied(FileType::CharacterDevice, 0))
                    .map(drop)
            }
            (EntryPath::Opaque(path), EntryKind::File(0)) => {
                let directory = self.directory(&path)?;
                self.inodes[directory]
                    .xattrs
                    .insert(OPAQUE.into(), b"y".into());
                Some(())
            }
            _ => None,
        }
    }

    fn set_directory(&mut self, index: usize, entry: &Entry) -> Option<()> {
        let (old, new) = (&mut self.inodes[index], Inode::from_entry(entry, 0)?);
        (old.kind == FileType::Directory && old.xattrs.is_empty()).then(|| {
            *old = Inode {
                links: old.links,
                ..new
            }
        })
    }

    fn find(&self, parent: usize, name: &[u8]) -> Option<usize> {
        self.names.get(&(parent, name.to_vec())).copied()
    }

    fn parent<'p>(&mut self, path: &'p Path) -> Option<(usize, &'p [u8])> {
        Some((
            self.directory(path.parent()?)?,
            path.file_name()?.as_bytes(),
        ))
    }

    /// Finds a directory, and creates what is missing of its path.
    fn directory(&mut self, path: &Path) -> Option<usize> {
        path.iter().try_fold(ROOT, |parent, name| {
            match self.find(parent, name.as_bytes()) {
                Some(found) => (self.inodes[found].kind == FileType::Directory).then_some(found),
                // It would inherit the group.
                None if self.inodes[parent].mode & Mode::SGID.bits() != 0 => None,
                None => self.create(
                    parent,
                    name.as_bytes(),
                    Inode::implied(FileType::Directory, 0o755),
                ),
            }
        })
    }

    fn create(&mut self, parent: usize, name: &[u8], inode: Inode) -> Option<usize> {
        let (index, kind) = (self.inodes.len(), inode.kind);
        self.inodes.push(inode);
        self.link(parent, name, index)?;
        if kind == FileType::Directory {
            self.link(index, b".", index)?;
            self.link(index, b"..", parent)?;
        }
        Some(index)
    }

    fn link(&mut self, parent: usize, name: &[u8], inode: usize) -> Option<()> {
        self.inodes[inode].links += 1;
        self.names
            .insert((parent, name.to_vec()), inode)
            .is_none()
            .then_some(())
    }
}
