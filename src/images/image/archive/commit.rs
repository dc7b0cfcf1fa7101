//! Commits a container: creates an image from its parent image plus one layer with the container's changes.

use std::path::Path;

use orc_base::{Context, Error, Result, Time};
use orc_host::image::{History, ImageConfig};
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

use crate::image::Image;
use crate::pack::blob::{self, LayerBlob};
use crate::pack::layer::PackOptions;
use crate::pack::mount_stubs::MountStubs;
use crate::store::{Commit, Ingest};
use orc_registry::oci::config::{self, ConfigFile, MAX_LAYERS};
use orc_registry::oci::manifest::{DOCKER_LAYER_GZIP, Descriptor, OCI_LAYER_GZIP};

/// Metadata for the committed image.
#[derive(Debug, Clone, Default)]
pub struct CommitOptions {
    /// The image is untagged if this is `None`.
    pub reference: Option<Reference>,
    pub author: String,
    /// The comment in the history entry.
    pub message: String,
    /// The container's command, for the history entry.
    pub created_by: String,
    pub config: ImageConfig,
}

/// Creates an image from `parent` and a container's upper directory. Blocking.
pub(crate) fn commit(
    ingest: &Ingest,
    parent: &Digest,
    upper: &Path,
    stubs: &MountStubs,
    options: &CommitOptions,
    now: Time,
) -> Result<Image> {
    config::validate(&options.config)?;
    let store = ingest.store();
    let content = store.content();
    let (_, manifest) = store.find_manifest(parent.as_str())?;
    let parent_manifest = content.manifest(&manifest)?;
    let file = content.config(&parent_manifest.config.digest)?;
    if file.diff_ids.len() >= MAX_LAYERS {
        return Err(Error::exhausted(format!(
            "the image has {MAX_LAYERS} layers, the overlayfs maximum: export the container and import it to flatten it"
        )));
    }
    let pack = PackOptions {
        clamp: None,
        root: Some(store.layers().root_attrs(&file.diff_ids)?),
    };
    let layer = blob::commit(content, store.layers(), upper, &pack, stubs)
        .context(|| "create a layer from the container's changes")?;
    let file = build_config(file, &layer, options, now);
    let blobs = parent_manifest
        .layers
        .into_iter()
        .map(with_oci_media_type)
        .chain([layer.blob]);
    let (image, manifest) = content.write_image(&file, blobs.collect())?;
    let commit = Commit::new(&image.digest, &manifest, options.reference.as_ref());
    store.commit(ingest, &commit)
}

fn build_config(
    parent: ConfigFile,
    layer: &LayerBlob,
    options: &CommitOptions,
    now: Time,
) -> ConfigFile {
    let mut file = parent;
    file.created = Some(now);
    file.author.clone_from(&options.author);
    file.config.clone_from(&options.config);
    file.diff_ids.push(layer.diff_id.clone());
    file.history.push(History {
        created: Some(now),
        author: options.author.clone(),
        created_by: options.created_by.clone(),
        comment: options.message.clone(),
        empty_layer: false,
    });
    file
}

/// Replaces Docker's gzip layer media type with the equivalent OCI one.
fn with_oci_media_type(mut layer: Descriptor) -> Descriptor {
    if layer.media_type == DOCKER_LAYER_GZIP {
        layer.media_type = OCI_LAYER_GZIP.into();
    }
    layer
}
