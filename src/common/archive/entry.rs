//! The metadata of an archive entry, as parsed and not yet trusted.

use orc_base::Time;
use serde::{Deserialize, Serialize};

use crate::sparse::SparseMap;

/// An entry's metadata. Its data is read separately.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The raw name from the archive. Never empty.
    pub name: Vec<u8>,
    pub kind: EntryKind,
    /// Permission bits, including setuid, setgid and sticky.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub mtime: Time,
    /// Extended attributes as name and value, unfiltered.
    pub xattrs: Vec<(Vec<u8>, Vec<u8>)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryKind {
    /// A regular file and its size in bytes.
    File(u64),
    /// A regular file with holes.
    Sparse(SparseMap),
    Directory,
    /// A symbolic link and its target.
    Symlink(Vec<u8>),
    /// A hard link to the earlier entry with this name.
    HardLink(Vec<u8>),
    Char(Device),
    Block(Device),
    Fifo,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    pub major: u32,
    pub minor: u32,
}
