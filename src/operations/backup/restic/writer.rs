//! Writes one backup as one restic snapshot.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use orc_archive::entry::{Entry, EntryKind};
use orc_base::{Error, Result, Time};
use orc_host::backup::{Backup, Deployment, Location};
use orc_snapshot::SnapshotEntry;
use parking_lot::Mutex;
use rustic_core::jiff::tz::TimeZone;
use rustic_core::repofile::SnapshotFile;
use rustic_core::{
    BackupOptions, IndexedIdsStatus, LsOptions, ReadSource, ReadSourceEntry, RusticResult,
};

use crate::restic::backend::Backend;
use crate::restic::nodes::{timestamp, to_node};
use crate::restic::repository::Repository;
use crate::restic::tags::{self, describe};

/// Returns the next part of a file, given the index of its entry and an offset.
pub(crate) type ReadAt = Arc<dyn Fn(usize, u64) -> Result<Bytes> + Send + Sync>;

/// A tree or a single file.
pub(crate) struct Input {
    pub(crate) entries: Vec<SnapshotEntry>,
    pub(crate) read: ReadAt,
}

impl Input {
    /// If the file `is_immutable` and the previous backup has it, it is not read.
    pub(crate) fn file(size: u64, is_immutable: bool, read: ReadAt) -> Self {
        let entry = Entry {
            name: b".".to_vec(),
            kind: EntryKind::File(size),
            mode: 0o600,
            uid: 0,
            gid: 0,
            mtime: Time::EPOCH,
            xattrs: Vec::new(),
        };
        Self {
            entries: vec![SnapshotEntry {
                entry,
                inode: (0, 0),
                is_hard_linked: false,
                ctime: is_immutable.then_some(0),
            }],
            read,
        }
    }
}

/// Who makes a backup, and where to.
#[derive(Clone)]
pub(crate) struct Author {
    pub(crate) deployment: Deployment,
    pub(crate) host: String,
    pub(crate) location: Location,
    pub(crate) is_manual: bool,
}

pub(crate) struct Writer {
    backend: Arc<Backend>,
    repository: rustic_core::Repository<IndexedIdsStatus>,
    snapshot: SnapshotFile,
    parent: Option<(Backup, SnapshotFile)>,
}

impl Writer {
    /// The caller holds a lock.
    pub(crate) fn new(repository: &Repository, author: &Author) -> Result<Self> {
        let backend = repository.backend.clone();
        backend.explain(backend.begin_backup())?;
        let (backups, snapshots): (Vec<_>, Vec<_>) = repository.snapshots()?.into_iter().unzip();
        author
            .deployment
            .check_writable(&author.location, &backups)?;
        let repository = backend.explain(repository.opened()?.to_indexed_ids())?;
        // `rustic_core` refers to an unchanged tree of the parent without looking for it in the index.
        let has_trees = |parent: &SnapshotFile| -> RusticResult<()> {
            let root = repository.node_from_path(parent.tree, Path::new(""))?;
            repository
                .ls(&root, &LsOptions::default())?
                .try_for_each(|node| node.map(drop))
        };
        let parent = backups
            .into_iter()
            .zip(snapshots)
            .rfind(|(backup, _)| author.deployment.owns(backup) && backup.host == author.host)
            .filter(|(_, parent)| has_trees(parent).is_ok());
        let snapshot = SnapshotFile {
            hostname: author.host.clone(),
            program_version: concat!("orc ", env!("CARGO_PKG_VERSION")).to_owned(),
            ..SnapshotFile::default()
        };
        Ok(Self {
            repository,
            backend,
            snapshot,
            parent,
        })
    }

    pub(crate) fn tag(
        &mut self,
        author: &Author,
        is_partial: bool,
        identities: &BTreeMap<String, String>,
    ) {
        tags::add(
            &mut self.snapshot,
            &author.deployment,
            author.is_manual,
            is_partial,
            identities,
        );
    }

    pub(crate) fn parent_time(&self) -> Option<Time> {
        Some(self.parent.as_ref()?.0.time)
    }

    /// The size of a file in the previous backup.
    pub(crate) fn size_in_parent(&self, path: &str) -> Option<u64> {
        Some(
            self.repository
                .node_from_path(self.parent.as_ref()?.1.tree, Path::new(path))
                .ok()?
                .meta
                .size,
        )
    }

    /// Stores each input under its path.
    pub(crate) fn write(mut self, inputs: BTreeMap<PathBuf, Input>, time: Time) -> Result<Backup> {
        let entries = || inputs.values().flat_map(|input| &input.entries);
        let expected = (
            entries()
                .filter(|found| found.entry.kind != EntryKind::Directory)
                .count() as u64,
            entries()
                .map(SnapshotEntry::size)
                .fold(0, u64::saturating_add),
        );
        let mut options = BackupOptions::default();
        options.parent_opts.force = self.parent.is_none();
        options
            .parent_opts
            .parents
            .extend(self.parent.map(|(backup, _)| backup.id));
        self.snapshot.time = timestamp(time).to_zoned(TimeZone::UTC);
        let source = Inputs {
            inputs: Mutex::new(inputs),
            bytes: expected.1,
            time,
            backend: self.backend.clone(),
        };
        let saved = self.backend.explain(self.repository.archive(
            &options,
            &source,
            self.snapshot,
            &["/".into()],
        ))?;
        let stored = saved
            .summary
            .as_ref()
            .map(|summary| (summary.total_files_processed, summary.total_bytes_processed));
        let complete = describe(&saved).filter(|_| stored == Some(expected)).ok_or_else(|| {
            Error::internal(format!(
                "the backup is incomplete: expected {expected:?} files and bytes, but stored {stored:?}"
            ))
        });
        let verified = self
            .backend
            .explain(self.backend.check_not_pruned())
            .and(complete);
        if verified.is_err() {
            self.backend.discard_snapshot(&saved.id)?;
        }
        verified
    }
}

struct Inputs {
    inputs: Mutex<BTreeMap<PathBuf, Input>>,
    bytes: u64,
    time: Time,
    backend: Arc<Backend>,
}

impl ReadSource for Inputs {
    type Open = FileReader;
    type Iter = Box<dyn Iterator<Item = RusticResult<ReadSourceEntry<FileReader>>> + Send>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(Some(self.bytes))
    }

    fn entries(&self) -> Self::Iter {
        let (backend, watched, time) = (self.backend.clone(), self.backend.clone(), self.time);
        let inputs = std::mem::take(&mut *self.inputs.lock())
            .into_iter()
            .zip(0_u64..);
        let entries = inputs.flat_map(move |((root, Input { entries, read }), number)| {
            let backend = backend.clone();
            entries
                .into_iter()
                .enumerate()
                .map(move |(entry, mut found)| {
                    let path = backend.record(join(&root, &found.entry.name))?;
                    let reader = FileReader {
                        read: read.clone(),
                        backend: backend.clone(),
                        entry,
                        offset: 0,
                        size: found.size(),
                        buffer: Bytes::new(),
                    };
                    // Inputs may come from different nodes, whose inode numbers collide.
                    found.inode.0 ^= number << 40;
                    let node = backend.record(to_node(
                        found,
                        path.file_name().unwrap_or_default(),
                        time,
                    ))?;
                    Ok(ReadSourceEntry {
                        path,
                        node,
                        open: Some(reader),
                    })
                })
        });
        Box::new(entries.take_while(move |_| watched.check().is_ok()))
    }
}

/// The name comes from another node, and must stay within its input.
fn join(root: &Path, name: &[u8]) -> Result<PathBuf> {
    if name == b"." {
        return Ok(root.to_owned());
    }
    if name
        .split(|byte| *byte == b'/')
        .any(|part| matches!(part, b"" | b"." | b".."))
    {
        return Err(Error::invalid(format!(
            "invalid path {} in a snapshot",
            name.escape_ascii()
        )));
    }
    Ok(root.join(OsStr::from_bytes(name)))
}

struct FileReader {
    read: ReadAt,
    backend: Arc<Backend>,
    entry: usize,
    offset: u64,
    size: u64,
    buffer: Bytes,
}

impl Read for FileReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        // Fills `out` completely, because the chunker shrinks its buffer to the shortest read.
        let mut count = 0;
        while count < out.len() && (!self.buffer.is_empty() || self.offset < self.size) {
            if self.buffer.is_empty() {
                let part = self
                    .backend
                    .check()
                    .and_then(|()| (self.read)(self.entry, self.offset));
                let part = part.and_then(|part| {
                    if part.is_empty() {
                        Err(Error::internal("a file ended early"))
                    } else {
                        Ok(part)
                    }
                });
                self.buffer = self.backend.record(part).map_err(io::Error::other)?;
                self.offset += self.buffer.len() as u64;
            }
            let end = out.len().min(count + self.buffer.len());
            self.buffer.copy_to_slice(&mut out[count..end]);
            count = end;
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use orc_host::backup;

    use super::*;
    use crate::progress::Reporter;
    use crate::restic::lock::Holder;
    use crate::restic::reader::Reader;

    /// Renaming a directory leaves the times of its files alone, so only the inode tells two such files apart.
    #[test]
    fn a_file_with_the_same_size_and_times_is_read_again_only_if_its_inode_differs() {
        let directory = tempfile::tempdir().unwrap();
        let settings = backup::Repository {
            location: Location::Directory(directory.path().to_owned()),
            password: "password".into(),
            region: None,
            credentials: None,
        };
        let repository =
            Repository::open(&settings, true, Holder::default(), Reporter::default()).unwrap();
        let author = Author {
            deployment: Deployment {
                subject: "project/shop".into(),
                hosts: ["host".into()].into(),
                ..Deployment::default()
            },
            host: "host".into(),
            location: settings.location,
            is_manual: false,
        };
        let stored = [(1, 7, "old"), (2, 7, "odd"), (3, 8, "new")].map(|(second, inode, text)| {
            let mut input = Input::file(3, true, Arc::new(move |_, _| Ok(text.into())));
            input.entries[0].inode.1 = inode;
            let mut writer = Writer::new(&repository, &author).unwrap();
            writer.tag(&author, false, &BTreeMap::new());
            let inputs = [("file".into(), input)].into();
            let backup = writer.write(inputs, Time::from_secs(second)).unwrap();
            let mut content = Vec::new();
            let reader = Reader::open(&repository, &backup.id).unwrap();
            reader.read("file", &mut content).unwrap();
            String::from_utf8(content).unwrap()
        });
        assert_eq!(stored, ["old", "old", "new"]);
    }
}
