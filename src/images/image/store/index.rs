//! Multi-platform images.
//!
//! A tag refers to the image of one platform, the only one that is unpacked and can run. The tag may also
//! carry an index, which retains the blobs of all platforms for `push` and `save`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use orc_base::Result;
use orc_notation::digest::Digest;

use crate::archive::layout::{Index, IndexEntry};
use crate::store::content::Content;
use orc_registry::oci::manifest::{Descriptor, OCI_INDEX};

/// An image index, or the manifest of an artifact, in the content store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredIndex {
    /// The index itself.
    pub descriptor: Descriptor,
    /// The size of every blob that it references: itself, manifests, configs and layers.
    pub blobs: BTreeMap<Digest, u64>,
}

impl StoredIndex {
    /// Writes an index of `manifests`, which must be in `content` and have their platforms set. Blocking.
    pub fn write(content: &Content, manifests: &[Descriptor]) -> Result<Self> {
        let entries = manifests.iter().map(|manifest| IndexEntry {
            descriptor: manifest.clone(),
            annotations: BTreeMap::new(),
        });
        let bytes = serde_json::to_vec(&Index {
            schema_version: 2,
            media_type: OCI_INDEX,
            manifests: entries.collect(),
        })?;
        let descriptor = Descriptor::of(OCI_INDEX, &bytes);
        content.write_whole(&descriptor.digest, &bytes)?;
        let mut blobs = BTreeMap::from([(descriptor.digest.clone(), descriptor.size)]);
        for entry in manifests {
            let manifest = content.manifest(&entry.digest)?;
            let parts = manifest.layers.iter().chain([&manifest.config, entry]);
            blobs.extend(parts.map(|blob| (blob.digest.clone(), blob.size)));
        }
        Ok(Self { descriptor, blobs })
    }
}
