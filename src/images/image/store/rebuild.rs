//! Rebuilds the catalog from the blobs when both catalog files are lost.
//!
//! Every manifest whose config, blobs and unpacked layers are all present becomes an image. Tags are lost,
//! but the IDs by which containers refer to their images are preserved.

use orc_base::Result;
use orc_notation::digest::Digest;

use crate::store::catalog::{Catalog, NewImage};
use crate::store::content::Content;
use crate::store::layers::Layers;
use orc_registry::oci::manifest::MAX_DOCUMENT_BYTES;

/// Returns a catalog of all complete images, without tags.
pub(crate) fn catalog(content: &Content, layers: &Layers) -> Result<Catalog> {
    let mut catalog = Catalog::default();
    for digest in content.list()? {
        if let Some(new_image) = image(content, layers, &digest) {
            catalog.add(new_image);
        }
    }
    Ok(catalog)
}

fn image(content: &Content, layers: &Layers, manifest: &Digest) -> Option<NewImage> {
    if content.size(manifest).ok()? > MAX_DOCUMENT_BYTES {
        return None;
    }
    let document = content.manifest(manifest).ok()?;
    let id = document.config.digest;
    let config = content.config(&id).ok()?;
    let blobs: Vec<Digest> = document
        .layers
        .into_iter()
        .map(|layer| layer.digest)
        .collect();
    if blobs.len() != config.diff_ids.len() || !blobs.iter().all(|blob| content.contains(blob)) {
        return None;
    }
    let layers = config.diff_ids.iter().map(|diff_id| {
        let found = layers
            .contains(diff_id)
            .then(|| layers.catalog_entry(diff_id));
        found?.ok()
    });
    Some(NewImage {
        id,
        manifest: manifest.clone(),
        blobs,
        layers: layers.collect::<Option<_>>()?,
    })
}
