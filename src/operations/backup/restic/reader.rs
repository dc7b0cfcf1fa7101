//! Reads a backup. A tree becomes a tar archive, so it reaches the disk through the same confined unpacker as
//! any other.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use orc_archive::entry::EntryKind;
use orc_archive::limits::MAX_SPARSE_EXTENTS;
use orc_archive::linux::entries::ArchiveBuilder;
use orc_archive::sparse::{Extent, SparseMap};
use orc_base::{Context, Error, Result};
use orc_snapshot::HardLinks;
use rustic_core::repofile::{BlobType, Node};
use rustic_core::{DataId, Id, IndexedFullStatus, LsOptions, TreeId};
use sha2::{Digest, Sha256};

use crate::restic::backend::Backend;
use crate::restic::lock::Lock;
use crate::restic::nodes::from_node;
use crate::restic::repository::Repository;

/// The chunker cuts a run of zeros into blobs of its minimum size.
const ZERO_BLOB_BYTES: usize = 512 << 10;

pub(crate) struct Reader {
    backend: Arc<Backend>,
    repository: rustic_core::Repository<IndexedFullStatus>,
    root: TreeId,
    zeros: DataId,
    _lock: Option<Lock>,
}

fn hash(bytes: &[u8]) -> DataId {
    Id::new(Sha256::digest(bytes).into()).into()
}

impl Reader {
    pub(crate) fn open(repository: &Repository, id: &str) -> Result<Self> {
        let (backend, opened) = (repository.backend.clone(), repository.opened()?);
        Ok(Self {
            _lock: repository.lock_for_reading(),
            root: backend
                .explain(opened.get_snapshot_from_str(id, |_| true))?
                .tree,
            repository: backend.explain(opened.to_indexed())?,
            zeros: hash(&vec![0; ZERO_BLOB_BYTES]),
            backend,
        })
    }

    /// Writes a directory as a tar archive, or the content of a file.
    pub(crate) fn read(&self, path: &str, out: &mut dyn Write) -> Result<()> {
        let root = self
            .backend
            .explain(self.repository.node_from_path(self.root, Path::new(path)))?;
        if !root.is_dir() {
            for id in root.content.iter().flatten() {
                out.write_all(&self.blob(id)?)?;
            }
            return Ok(out.flush()?);
        }
        let (mut archive, mut links) = (ArchiveBuilder::new(out, None), HardLinks::default());
        let options = LsOptions::default();
        let children = self.backend.explain(self.repository.ls(&root, &options))?;
        for child in [Ok((PathBuf::from("."), root.clone()))]
            .into_iter()
            .chain(children)
        {
            let (path, node) = self.backend.explain(child)?;
            let Some(mut entry) = from_node(&node, &path).map(|found| links.resolve(&found)) else {
                continue;
            };
            let mut blobs = Vec::new();
            if matches!(entry.kind, EntryKind::File(_)) {
                (entry.kind, blobs) = self.layout(&node)?;
            }
            archive.add_entry(entry)?;
            for id in blobs {
                archive.add_data(&self.blob(&id).context(|| path.display().to_string())?)?;
            }
        }
        archive.finish().map(drop)
    }

    /// The file with its zero blobs as holes, and the other blobs.
    fn layout(&self, node: &Node) -> Result<(EntryKind, Vec<DataId>)> {
        let (mut map, mut blobs) = (
            SparseMap {
                size: 0,
                extents: Vec::new(),
            },
            Vec::new(),
        );
        for id in node.content.iter().flatten() {
            let length = u64::from(
                self.backend
                    .explain(self.repository.get_index_entry(id))?
                    .data_length(),
            );
            if *id != self.zeros || map.extents.len() + 2 >= MAX_SPARSE_EXTENTS {
                match map
                    .extents
                    .last_mut()
                    .filter(|last| last.offset + last.length == map.size)
                {
                    Some(last) => last.length += length,
                    None => map.extents.push(Extent {
                        offset: map.size,
                        length,
                    }),
                }
                blobs.push(*id);
            }
            map.size += length;
        }
        let is_dense = blobs.len() == node.content.as_ref().map_or(0, Vec::len);
        Ok((
            if is_dense {
                EntryKind::File(map.size)
            } else {
                EntryKind::Sparse(map)
            },
            blobs,
        ))
    }

    fn blob(&self, id: &DataId) -> Result<Bytes> {
        let blob = self.backend.explain(
            self.repository
                .cat_blob(BlobType::Data, id.to_hex().as_str()),
        )?;
        if hash(&blob) != *id {
            return Err(Error::internal(format!(
                "blob {id} is damaged: see `orc backup check`"
            )));
        }
        Ok(blob)
    }
}
