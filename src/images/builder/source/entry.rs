//! The metadata of a source file, as recorded when its directory was scanned.

use std::path::PathBuf;

use rustix::fs::{FileType, Stat};

/// One file of a copy source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    /// Relative to the source; empty for the source itself.
    pub(crate) path: PathBuf,
    pub(crate) kind: Kind,
    pub(crate) meta: Meta,
    /// A directory that `--parents` or `--exclude` selects only because of what is in it.
    pub(crate) is_implied: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Kind {
    File,
    /// A regular file whose contents the ignore file withholds.
    Emptied,
    Directory,
    /// Holds the link target.
    Symlink(Vec<u8>),
    /// A device node or a FIFO.
    Node(FileType),
}

/// The relevant fields of stat(2).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Meta {
    /// Permission bits with set-id and sticky bits.
    pub(crate) mode: u32,
    /// Always 0 for the files of a build context, like `gid`.
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// `st_rdev` of a device node.
    pub(crate) device: u64,
    /// Hard link count.
    pub(crate) links: u64,
    pub(crate) stamp: FileStamp,
}

/// Identifies one version of a file: it differs if the file was replaced or modified.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct FileStamp {
    pub(crate) dev: u64,
    pub(crate) ino: u64,
    pub(crate) size: u64,
    /// Seconds and nanoseconds.
    pub(crate) mtime: (i64, i64),
    /// Seconds and nanoseconds.
    pub(crate) ctime: (i64, i64),
}

impl FileStamp {
    pub(crate) fn from_stat(stat: &Stat) -> Self {
        Self {
            dev: stat.st_dev,
            ino: stat.st_ino,
            size: u64::try_from(stat.st_size).unwrap_or(0),
            mtime: (stat.st_mtime, nanos(stat.st_mtime_nsec)),
            ctime: (stat.st_ctime, nanos(stat.st_ctime_nsec)),
        }
    }
}

fn nanos(nanos: impl TryInto<i64>) -> i64 {
    nanos.try_into().unwrap_or(0)
}

/// The type of `st_nlink` differs between architectures.
fn link_count(links: impl TryInto<u64>) -> u64 {
    links.try_into().unwrap_or(u64::MAX)
}

impl Meta {
    /// With `root_owned`, the owner is recorded as 0:0 regardless of `stat`.
    pub(crate) fn from_stat(stat: &Stat, root_owned: bool) -> Self {
        let owner = |id| if root_owned { 0 } else { id };
        Self {
            mode: stat.st_mode & 0o7777,
            uid: owner(stat.st_uid),
            gid: owner(stat.st_gid),
            device: stat.st_rdev,
            links: link_count(stat.st_nlink),
            stamp: FileStamp::from_stat(stat),
        }
    }
}

impl Entry {
    pub(crate) fn is_directory(&self) -> bool {
        self.kind == Kind::Directory
    }
}
