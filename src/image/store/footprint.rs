//! The part of the store that counts how much space images and the build cache take.
//!
//! By blocks on disk, unpacked layers and the blobs beside them, each once however many images share
//! it. The files of a layer do not change, so each layer is counted once in the life of a store.

use std::collections::{HashMap, HashSet};

use orc_base::Result;
use orc_host::storage::{CacheUsage, DiskUsage, ImageUsage};
use orc_spec::digest::Digest;

use crate::store::cache_records::{CacheEntry, CacheKind};
use crate::store::usage::Usage;
use crate::store::{Store, lock};

/// A layer or a blob.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Piece {
    Layer(Digest),
    Blob(Digest),
}

impl Store {
    /// Counts the space that images and the build cache take. `used` are ids of images that must stay.
    pub fn footprint(&self, used: &HashSet<String>) -> Result<DiskUsage> {
        let images: Vec<(Digest, HashSet<Piece>)> = self
            .parts()
            .into_iter()
            .map(|image| {
                let layers = image.layers.iter();
                let layers = layers.map(|layer| Piece::Layer(layer.diff_id.clone()));
                let blobs = image.blobs().into_iter();
                let blobs = blobs.map(|need| Piece::Blob(need.blob));
                let pieces = layers.chain(blobs).collect();
                (image.id, pieces)
            })
            .collect();
        let mut users: HashMap<&Piece, usize> = HashMap::new();
        for piece in images.iter().flat_map(|(_, pieces)| pieces) {
            *users.entry(piece).or_default() += 1;
        }
        let mut sizes = HashMap::new();
        for piece in users.keys() {
            sizes.insert((*piece).clone(), self.piece(piece)?);
        }
        let sum = |pieces: &HashSet<Piece>, wanted: &dyn Fn(&Piece) -> bool| {
            let pieces = pieces.iter().filter(|piece| wanted(piece));
            pieces.map(|piece| sizes[piece]).sum()
        };
        let in_use = images.iter().filter(|(id, _)| used.contains(id.as_str()));
        let needed: HashSet<&Piece> = in_use.flat_map(|(_, pieces)| pieces).collect();
        let unused = sizes.iter().filter(|(piece, _)| !needed.contains(piece));
        let mut footprint = DiskUsage {
            images_bytes: sizes.values().sum(),
            images_unused_bytes: unused.map(|(_, bytes)| bytes).sum(),
            ..DiskUsage::default()
        };
        for (id, pieces) in &images {
            footprint.images.push(ImageUsage {
                id: id.to_string(),
                bytes: sum(pieces, &|_| true),
                shared_bytes: sum(pieces, &|piece| users[piece] > 1),
            });
        }
        self.cache_footprint(&mut footprint, &sizes)?;
        self.forget_sizes();
        Ok(footprint)
    }

    fn cache_footprint(
        &self,
        footprint: &mut DiskUsage,
        images: &HashMap<Piece, u64>,
    ) -> Result<()> {
        let mut counted = HashSet::new();
        for mut entry in self.cache_list()? {
            let record = &mut entry.record;
            let layer = record.layer.clone().map(Piece::Layer);
            let blob = record
                .blob
                .as_ref()
                .map(|blob| Piece::Blob(blob.digest.clone()));
            if record.kind != CacheKind::Mount {
                record.size_bytes = 0;
            } else {
                footprint.build_cache_bytes += record.size_bytes;
            }
            for piece in layer.into_iter().chain(blob) {
                let bytes = match images.get(&piece) {
                    Some(bytes) => *bytes,
                    None => self.piece(&piece)?,
                };
                record.size_bytes += bytes;
                if !images.contains_key(&piece) && counted.insert(piece) {
                    footprint.build_cache_bytes += bytes;
                }
            }
            footprint.build_cache.push(cache_usage(entry));
        }
        Ok(())
    }

    fn piece(&self, piece: &Piece) -> Result<u64> {
        let id = match piece {
            Piece::Blob(digest) => return Ok(Usage::of(&self.0.content.path(digest))?.disk_bytes),
            Piece::Layer(id) => id,
        };
        if let Some(bytes) = lock(&self.0.layer_sizes).get(id) {
            return Ok(*bytes);
        }
        let fs = self.0.layers.path(id);
        let bytes = Usage::of(fs.parent().unwrap_or(&fs))?.disk_bytes;
        if bytes > 0 {
            lock(&self.0.layer_sizes).insert(id.clone(), bytes);
        }
        Ok(bytes)
    }

    /// Sizes of layers that are gone are of no use.
    fn forget_sizes(&self) {
        let mut sizes = lock(&self.0.layer_sizes);
        sizes.retain(|id, _| self.0.layers.contains(id));
    }
}

fn cache_usage(entry: CacheEntry) -> CacheUsage {
    let record = entry.record;
    CacheUsage {
        id: record.key.hex().to_owned(),
        parents: record
            .parents
            .iter()
            .map(|key| key.hex().to_owned())
            .collect(),
        kind: record.kind.name().into(),
        description: record.description,
        in_use: entry.in_use,
        shared: entry.shared,
        bytes: record.size_bytes,
        created: record.created,
        last_used: record.last_used,
        uses: record.uses,
    }
}
