//! Turns EROFS layers into directories, when the configuration or the kernel no longer allows them.

use std::io::BufReader;

use orc_archive::stream::StreamMonitor;
use orc_base::{Error, Result};
use orc_notation::digest::Digest;

use crate::store::Store;

impl Store {
    /// A layer that cannot be converted stays as it is.
    pub(super) fn convert_layers(&self) -> Result<()> {
        let layers = self.layers();
        let (_, mut pending) = self.gc_roots();
        pending.retain(|diff_id| layers.is_image(diff_id));
        if pending.is_empty() || layers.uses_images() {
            return Ok(());
        }
        tracing::info!("unpacking {} EROFS layers into directories", pending.len());
        let mut errors = Vec::new();
        for image in self.image_contents() {
            for (layer, blob) in image
                .manifests
                .values()
                .flat_map(|blobs| image.layers.iter().zip(blobs))
            {
                pending.remove(&layer.diff_id);
                if layers.is_image(&layer.diff_id) {
                    errors.extend(self.convert_layer(&layer.diff_id, blob).err());
                }
            }
        }
        // The rest belongs only to the build cache, where a layer need not have a blob.
        let records = self.cache_list()?.into_iter().map(|entry| entry.record);
        let records = records.filter(|record| {
            record
                .layer
                .as_ref()
                .is_some_and(|layer| pending.contains(layer))
        });
        self.cache_remove(&Vec::from_iter(records.map(|record| record.key)))?;
        Error::all(errors)
    }

    fn convert_layer(&self, diff_id: &Digest, blob: &Digest) -> Result<()> {
        let source = BufReader::new(self.content().open_blob(blob)?);
        let staged =
            self.layers()
                .unpack_staged(diff_id, source, &StreamMonitor::default(), &mut |_| ())?;
        self.sync()?;
        self.layers().replace(staged)
    }
}
