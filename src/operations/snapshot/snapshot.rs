//! Reads a finished snapshot.

use std::collections::{HashMap, HashSet};
use std::ffi::{CString, OsStr};
use std::fs::File;
use std::io::Write;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use orc_archive::entry::{Entry, EntryKind};
use orc_archive::linux::entries::ArchiveBuilder;
use orc_archive::linux::metadata;
use orc_archive::linux::path::quoted;
use orc_base::{Error, Kind, Result};
use orc_linux::root::Root;
use rustix::fs::Stat;
use serde::{Deserialize, Serialize};

use crate::blocks;

const MAX_READ_BYTES: u64 = 2 << 20;

/// The device and the inode number.
pub(crate) type Inode = (u64, u64);

/// A directory to capture.
pub struct Tree {
    pub root: Root,
    /// Limits it to this one file.
    pub file: Option<CString>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SnapshotEntry {
    /// Never a hard link or a sparse file. The root is named `.`.
    pub entry: Entry,
    pub inode: (u64, u64),
    pub is_hard_linked: bool,
    /// The ctime in nanoseconds, if any later write is certain to change it.
    pub ctime: Option<i64>,
}

impl SnapshotEntry {
    /// 0 unless it is a regular file.
    pub fn size(&self) -> u64 {
        match self.entry.kind {
            EntryKind::File(size) => size,
            _ => 0,
        }
    }
}

/// The first name of each inode that has several.
#[derive(Default)]
pub struct HardLinks(HashMap<Inode, Vec<u8>>);

impl HardLinks {
    /// Returns the entry, as a hard link if its inode was seen before.
    pub fn resolve(&mut self, found: &SnapshotEntry) -> Entry {
        let mut entry = found.entry.clone();
        if found.is_hard_linked {
            let first = self
                .0
                .entry(found.inode)
                .or_insert_with(|| entry.name.clone());
            if *first != entry.name {
                (entry.kind, entry.xattrs) = (EntryKind::HardLink(first.clone()), Vec::new());
            }
        }
        entry
    }
}

/// The owner of the spool directory must keep it for as long as this is used.
pub struct Snapshot {
    pub(crate) trees: Vec<(Tree, Vec<SnapshotEntry>)>,
    pub(crate) spool: PathBuf,
    pub(crate) copied: HashSet<Inode>,
}

impl Snapshot {
    /// Sorted by name, each directory before its contents.
    pub fn entries(&self, tree: usize) -> Result<&[SnapshotEntry]> {
        Ok(&self
            .trees
            .get(tree)
            .ok_or_else(|| Error::invalid(format!("the snapshot has no source {tree}")))?
            .1)
    }

    /// Runs `read` on the content of a regular file. `Expired` if that was not copied and has changed.
    pub(crate) fn with_file<T>(
        &self,
        tree: usize,
        found: &SnapshotEntry,
        read: impl FnOnce(&File) -> Result<T>,
    ) -> Result<T> {
        if self.copied.contains(&found.inode) {
            return read(&File::open(spool_path(&self.spool, found.inode))?);
        }
        let expired = || {
            Error::new(
                Kind::Expired,
                format!("{} changed after the snapshot", quoted(&found.entry.name)),
            )
        };
        let file = open_in(&self.trees[tree].0.root, &found.entry.name).map_err(|_| expired())?;
        let result = read(&file);
        // The kernel updates the ctime before the data, so checking afterwards is enough.
        let stat = rustix::fs::fstat(&file)?;
        if (stat.st_dev, stat.st_ino) != found.inode || Some(ctime(&stat)) != found.ctime {
            return Err(expired());
        }
        result
    }

    /// The next part of a file; empty at its end.
    pub fn read(&self, tree: usize, entry: usize, offset: u64) -> Result<Vec<u8>> {
        let found = self
            .entries(tree)?
            .get(entry)
            .ok_or_else(|| Error::invalid(format!("the snapshot has no entry {entry}")))?;
        let mut bytes = vec![0; found.size().saturating_sub(offset).min(MAX_READ_BYTES) as usize];
        self.with_file(tree, found, |file| {
            blocks::read_padded(file, &mut bytes, offset)
        })?;
        Ok(bytes)
    }

    /// Writes a tree as a tar archive.
    pub fn export(&self, tree: usize, out: &mut dyn Write) -> Result<()> {
        let (mut archive, mut links) = (ArchiveBuilder::new(out, None), HardLinks::default());
        for found in self.entries(tree)? {
            let entry = links.resolve(found);
            match entry.kind {
                EntryKind::File(size) => {
                    self.with_file(tree, found, |file| archive.add_file_as(entry, file, size))?;
                }
                _ => archive.add_entry(entry)?,
            }
        }
        archive.finish().map(drop)
    }
}

pub(crate) fn spool_path(spool: &Path, (device, inode): Inode) -> PathBuf {
    spool.join(format!("{device}-{inode}"))
}

pub(crate) fn ctime(stat: &Stat) -> i64 {
    stat.st_ctime
        .saturating_mul(1_000_000_000)
        .saturating_add(stat.st_ctime_nsec as i64)
}

/// Opens a regular file without leaving `root`.
pub(crate) fn open_in(root: &Root, path: &[u8]) -> Result<File> {
    let missing = || Error::not_found(format!("{} is not a regular file", quoted(path)));
    let (parent, name) = root.parent_of(Path::new(OsStr::from_bytes(path)))?;
    let name = CString::new(name.as_bytes()).map_err(|_| missing())?;
    Ok(metadata::open_file(parent.as_fd(), &name)?
        .ok_or_else(missing)?
        .0)
}
