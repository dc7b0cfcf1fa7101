//! Converts the files found by a directory walk into archive entries.
//!
//! Preserves the same metadata as unpacking: type, mode, owner, mtime in whole seconds, hard links, file
//! capabilities and `user.*` attributes. Sockets cannot be archived and are skipped. A file that shrinks
//! while being read is an error, because its size is already in the header.

use std::collections::HashMap;
use std::fs::File;
use std::io::Write;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{FileType, Stat};

use orc_base::{Error, Result, Time};
use orc_linux::userns::IdMaps;

use crate::entry::{Entry, EntryKind};
use crate::linux::attributes::{XattrFilter, is_allowed_xattr};
use crate::linux::metadata;
use crate::linux::walk::WalkEntry;
use crate::sparse::{Extent, SparseMap};
use crate::writer::{Header, TarWriter};

const CHUNK_BYTES: usize = 256 << 10;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PackStats {
    /// Includes whiteouts.
    pub entries: u64,
    /// The size of the archive.
    pub bytes: u64,
    /// The total size of all files, including holes.
    pub file_bytes: u64,
    /// Whether an entry describes the root directory.
    pub has_root: bool,
}

/// A tar archive under construction.
pub struct ArchiveBuilder<'o> {
    writer: TarWriter<'o>,
    clamp: Option<Time>,
    /// The first archived name of each hard-linked file, by device and inode.
    links: HashMap<(u64, u64), Vec<u8>>,
    buffer: Vec<u8>,
    stats: PackStats,
    /// Overrides the owner of every entry.
    owner: Option<(u32, u32)>,
    /// Owners are translated into the IDs of this user namespace.
    ids: Option<IdMaps>,
    /// Preserves all extended attributes, every hole, and nanoseconds.
    exact: bool,
    /// For a copy that a later pass corrects.
    pad_shrunk_files: bool,
    keeps_xattr: XattrFilter,
    /// An extended attribute that the next regular files get.
    pub(super) added_xattr: Option<(Vec<u8>, Vec<u8>)>,
}

impl<'o> ArchiveBuilder<'o> {
    /// Modification times later than `clamp` are set to it.
    pub fn new(out: &'o mut dyn Write, clamp: Option<Time>) -> Self {
        Self {
            writer: TarWriter::new(out),
            clamp,
            links: HashMap::new(),
            buffer: vec![0; CHUNK_BYTES],
            stats: PackStats::default(),
            owner: None,
            ids: None,
            exact: false,
            pad_shrunk_files: false,
            keeps_xattr: is_allowed_xattr,
            added_xattr: None,
        }
    }

    /// Overrides the user and group of every entry.
    pub(super) fn owned_by(mut self, owner: (u32, u32)) -> Self {
        self.owner = Some(owner);
        self
    }

    pub(super) fn with_id_maps(mut self, ids: Option<IdMaps>) -> Self {
        self.ids = ids;
        self
    }

    /// Preserves everything that a backup needs. With `pad_shrunk_files`, a file that shrinks is padded with
    /// zeros instead of failing.
    pub fn exact(mut self, pad_shrunk_files: bool) -> Self {
        (self.exact, self.pad_shrunk_files) = (true, pad_shrunk_files);
        self
    }

    /// Selects the extended attributes of the next entries, and returns the previous selection.
    pub fn keep_xattrs(&mut self, keeps: XattrFilter) -> XattrFilter {
        std::mem::replace(&mut self.keeps_xattr, keeps)
    }

    fn header(&self, name: Vec<u8>, kind: EntryKind, stat: &Stat) -> Header {
        let mut header = metadata::header(name, kind, stat, self.clamp);
        if self.exact {
            header.nanos = u32::try_from(stat.st_mtime_nsec).unwrap_or(0);
        }
        header
    }

    fn xattrs(&self, file: BorrowedFd<'_>) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        if self.exact {
            metadata::all_xattrs(file)
        } else {
            metadata::selected_xattrs(file, self.keeps_xattr)
        }
    }

    /// Adds `entry` under the name `path`.
    pub fn add(&mut self, entry: &WalkEntry<'_>, path: &Path) -> Result<()> {
        let name = path.as_os_str().as_bytes().to_vec();
        if let Some(directory) = entry.directory {
            return self.add_directory(directory, name, entry.stat);
        }
        match entry.kind() {
            FileType::RegularFile => self.add_regular_file(entry, name),
            FileType::Symlink => {
                let target = rustix::fs::readlinkat(entry.parent, entry.name, Vec::new())?;
                self.add_without_data(entry.stat, name, EntryKind::Symlink(target.into_bytes()))
            }
            FileType::Fifo => self.add_without_data(entry.stat, name, EntryKind::Fifo),
            FileType::CharacterDevice => self.add_without_data(
                entry.stat,
                name,
                EntryKind::Char(metadata::device(entry.stat)),
            ),
            FileType::BlockDevice => self.add_without_data(
                entry.stat,
                name,
                EntryKind::Block(metadata::device(entry.stat)),
            ),
            // A socket, or a directory that was concurrently replaced.
            _ => Ok(()),
        }
    }

    /// Adds the directory `name`; `.` is the root.
    pub fn add_directory(
        &mut self,
        directory: impl AsFd,
        mut name: Vec<u8>,
        stat: &Stat,
    ) -> Result<()> {
        self.stats.has_root |= name == b".";
        if !name.ends_with(b"/") {
            name.push(b'/');
        }
        let xattrs = self.xattrs(directory.as_fd())?;
        let header = self.header(name, EntryKind::Directory, stat);
        self.write_header(&Header { xattrs, ..header })
    }

    /// Adds an entry as it is. The data of a file must follow through [`Self::add_data`].
    pub fn add_entry(&mut self, entry: Entry) -> Result<()> {
        let Entry {
            mut name,
            kind,
            mode,
            uid,
            gid,
            mtime,
            xattrs,
        } = entry;
        if kind == EntryKind::Directory {
            name.push(b'/');
        }
        let nanos = mtime.nanos().rem_euclid(1_000_000_000) as u32;
        self.write_header(&Header {
            name,
            kind,
            mode,
            uid,
            gid,
            mtime: mtime.secs(),
            nanos,
            xattrs,
        })
    }

    pub fn add_data(&mut self, bytes: &[u8]) -> Result<()> {
        self.writer.data(bytes)
    }

    /// Adds `entry` with the content and the holes of `file`.
    pub fn add_file_as(&mut self, mut entry: Entry, file: &File, size: u64) -> Result<()> {
        let mut map = metadata::sparse_map(file, size)?;
        metadata::coalesce(&mut map);
        if map != dense_map(size) {
            entry.kind = EntryKind::Sparse(map.clone());
        }
        self.add_entry(entry)?;
        self.write_contents(file, &map, true)
    }

    /// Adds an empty marker file, such as a whiteout.
    pub fn add_empty_file(&mut self, name: Vec<u8>) -> Result<()> {
        self.add_synthetic(name, EntryKind::File(0), 0)
    }

    /// Adds a directory that does not exist on disk.
    pub(super) fn add_empty_directory(&mut self, name: Vec<u8>) -> Result<()> {
        self.add_synthetic(name, EntryKind::Directory, 0o755)
    }

    fn add_synthetic(&mut self, name: Vec<u8>, kind: EntryKind, mode: u32) -> Result<()> {
        self.write_header(&Header::synthetic(name, kind, mode))
    }

    /// Writes the end-of-archive marker.
    pub fn finish(mut self) -> Result<PackStats> {
        self.stats.bytes = self.writer.finish()?;
        Ok(self.stats)
    }

    fn write_header(&mut self, header: &Header) -> Result<()> {
        self.stats.entries += 1;
        let mapped = self
            .ids
            .as_ref()
            .map(|ids| ids.to_namespace((header.uid, header.gid)));
        let Some((uid, gid)) = self.owner.or(mapped) else {
            return self.writer.write_header(header);
        };
        let header = header.clone();
        self.writer.write_header(&Header { uid, gid, ..header })
    }

    /// Adds a symlink or special file, or a hard link to it if it is already archived.
    pub fn add_without_data(&mut self, stat: &Stat, name: Vec<u8>, kind: EntryKind) -> Result<()> {
        let kind = match self.hard_link_target(stat, &name) {
            Some(first) => EntryKind::HardLink(first),
            None => kind,
        };
        let header = self.header(name, kind, stat);
        self.write_header(&header)
    }

    fn add_regular_file(&mut self, entry: &WalkEntry<'_>, name: Vec<u8>) -> Result<()> {
        let Some((file, stat)) = metadata::open_file(entry.parent, entry.name)? else {
            return Ok(());
        };
        self.add_open_file(&file, name, &stat)
    }

    /// Adds a regular file with the metadata in `stat`.
    pub fn add_open_file(&mut self, file: &File, name: Vec<u8>, stat: &Stat) -> Result<()> {
        if let Some(first) = self.hard_link_target(stat, &name) {
            let header = self.header(name, EntryKind::HardLink(first), stat);
            return self.write_header(&header);
        }
        let mut xattrs = self.xattrs(file.as_fd())?;
        xattrs.extend(self.added_xattr.clone());
        let size = u64::try_from(stat.st_size).unwrap_or(0);
        self.stats.file_bytes = self.stats.file_bytes.saturating_add(size);
        // The size alone does not show how much data a file has (as in `/proc`), so the block count decides
        // whether to look for holes.
        let has_holes = u64::try_from(stat.st_blocks).unwrap_or(0) * 512 < size;
        let mut map = match has_holes || self.exact {
            true => metadata::sparse_map(file, size)?,
            false => dense_map(size),
        };
        let sparse = if self.exact {
            metadata::coalesce(&mut map);
            map != dense_map(size)
        } else {
            has_holes && metadata::should_store_sparse(&map)
        };
        let kind = match sparse {
            true => EntryKind::Sparse(map.clone()),
            false => EntryKind::File(size),
        };
        let header = self.header(name, kind, stat);
        self.write_header(&Header { xattrs, ..header })?;
        self.write_contents(file, &map, sparse)
    }

    /// Writes a file's extents. Holes are written as zeros unless the header has a sparse map.
    fn write_contents(&mut self, file: &File, map: &SparseMap, sparse: bool) -> Result<()> {
        let mut offset = 0;
        for extent in &map.extents {
            if !sparse {
                self.write_zeros(extent.offset - offset)?;
            }
            self.write_extent(file, extent)?;
            offset = extent.offset + extent.length;
        }
        match sparse {
            true => Ok(()),
            false => self.write_zeros(map.size - offset),
        }
    }

    fn write_extent(&mut self, file: &File, extent: &Extent) -> Result<()> {
        let (mut offset, mut left) = (extent.offset, extent.length);
        while left > 0 {
            let capacity = self
                .buffer
                .len()
                .min(usize::try_from(left).unwrap_or(usize::MAX));
            let count = match file.read_at(&mut self.buffer[..capacity], offset) {
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => continue,
                other => other?,
            };
            if count == 0 && self.pad_shrunk_files {
                return self.write_zeros(left);
            }
            if count == 0 {
                return Err(Error::conflict("file shrank while being read"));
            }
            self.writer.data(&self.buffer[..count])?;
            offset += count as u64;
            left -= count as u64;
        }
        Ok(())
    }

    fn write_zeros(&mut self, mut left: u64) -> Result<()> {
        static ZEROS: [u8; 64 << 10] = [0; 64 << 10];
        while left > 0 {
            let count = ZEROS.len().min(usize::try_from(left).unwrap_or(usize::MAX));
            self.writer.data(&ZEROS[..count])?;
            left -= count as u64;
        }
        Ok(())
    }

    /// The name under which this inode is already archived. If there is none, records `name` for later links.
    pub fn hard_link_target(&mut self, stat: &Stat, name: &[u8]) -> Option<Vec<u8>> {
        if stat.st_nlink < 2 {
            return None;
        }
        let inode = (stat.st_dev, stat.st_ino);
        if let Some(first) = self.links.get(&inode) {
            return Some(first.clone());
        }
        self.links.insert(inode, name.to_vec());
        None
    }
}

fn dense_map(size: u64) -> SparseMap {
    let extent = Extent {
        offset: 0,
        length: size,
    };
    let pieces = if size > 0 { vec![extent] } else { Vec::new() };
    SparseMap {
        size,
        extents: pieces,
    }
}
