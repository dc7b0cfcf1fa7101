//! Computes the disk usage of images and the build cache.
//!
//! Counts the allocated blocks of unpacked layers and blobs, each once no matter how many images share it.
//! Layers are immutable, so each is measured only once in the lifetime of a store.

use std::collections::{HashMap, HashSet};

use orc_base::Result;
use orc_host::storage::{CacheUsage, DiskUsage, ImageUsage};
use orc_notation::digest::Digest;

use crate::store::Store;
use crate::store::cache_records::CacheEntry;
use crate::store::usage::Usage;

/// A layer or a blob.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Object {
    Layer(Digest),
    Blob(Digest),
}

impl Store {
    /// Returns the disk usage of images and the build cache. `used` holds the IDs of images that are in use.
    pub fn disk_usage(&self, used: &HashSet<String>) -> Result<DiskUsage> {
        let images: Vec<(Digest, HashSet<Object>)> = self
            .image_contents()
            .into_iter()
            .map(|image| {
                let layers = image.layers.iter();
                let layers = layers.map(|layer| Object::Layer(layer.diff_id.clone()));
                let blobs = image.blobs().into_iter();
                let blobs = blobs.map(|blob_ref| Object::Blob(blob_ref.blob));
                let objects = layers.chain(blobs).collect();
                (image.id, objects)
            })
            .collect();
        let mut users: HashMap<&Object, usize> = HashMap::new();
        for object in images.iter().flat_map(|(_, objects)| objects) {
            *users.entry(object).or_default() += 1;
        }
        let mut sizes = HashMap::new();
        for object in users.keys() {
            sizes.insert((*object).clone(), self.object_size(object)?);
        }
        let sum = |objects: &HashSet<Object>, is_selected: &dyn Fn(&Object) -> bool| {
            let objects = objects.iter().filter(|object| is_selected(object));
            objects.map(|object| sizes[object]).sum()
        };
        let in_use = images.iter().filter(|(id, _)| used.contains(id.as_str()));
        let needed: HashSet<&Object> = in_use.flat_map(|(_, objects)| objects).collect();
        let unused = sizes.iter().filter(|(object, _)| !needed.contains(object));
        let mut usage = DiskUsage {
            images_bytes: sizes.values().sum(),
            images_unused_bytes: unused.map(|(_, bytes)| bytes).sum(),
            ..DiskUsage::default()
        };
        for (id, objects) in &images {
            usage.images.push(ImageUsage {
                id: id.to_string(),
                bytes: sum(objects, &|_| true),
                shared_bytes: sum(objects, &|object| users[object] > 1),
            });
        }
        self.add_cache_usage(&mut usage, &sizes)?;
        self.prune_size_cache();
        Ok(usage)
    }

    fn add_cache_usage(&self, usage: &mut DiskUsage, images: &HashMap<Object, u64>) -> Result<()> {
        let mut counted = HashSet::new();
        for mut entry in self.cache_list()? {
            let record = &mut entry.record;
            let layer = record.layer.clone().map(Object::Layer);
            let blob = record
                .blob
                .as_ref()
                .map(|blob| Object::Blob(blob.digest.clone()));
            if !record.kind.is_directory() {
                record.size_bytes = 0;
            } else {
                usage.build_cache_bytes += record.size_bytes;
            }
            for object in layer.into_iter().chain(blob) {
                let bytes = match images.get(&object) {
                    Some(bytes) => *bytes,
                    None => self.object_size(&object)?,
                };
                record.size_bytes += bytes;
                if !images.contains_key(&object) && counted.insert(object) {
                    usage.build_cache_bytes += bytes;
                }
            }
            usage.build_cache.push(cache_usage(entry));
        }
        Ok(())
    }

    fn object_size(&self, object: &Object) -> Result<u64> {
        let id = match object {
            Object::Blob(digest) => {
                return Ok(Usage::measure(&self.0.content.path(digest))?.disk_bytes);
            }
            Object::Layer(id) => id,
        };
        if let Some(bytes) = self.0.layer_sizes.lock().get(id) {
            return Ok(*bytes);
        }
        let fs = self.0.layers.path(id);
        let bytes = Usage::measure(fs.parent().unwrap_or(&fs))?.disk_bytes;
        if bytes > 0 {
            self.0.layer_sizes.lock().insert(id.clone(), bytes);
        }
        Ok(bytes)
    }

    /// Drops the cached sizes of removed layers.
    fn prune_size_cache(&self) {
        let mut sizes = self.0.layer_sizes.lock();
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
