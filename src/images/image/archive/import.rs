//! Imports a root filesystem archive as a single-layer image.

use std::io::Read;

use orc_base::{Context, Result, Time};
use orc_host::image::{History, ImageConfig};
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

use crate::archive::layer_import;
use crate::image::Image;
use crate::store::{Commit, Ingest};
use orc_registry::oci::config::{self, ConfigFile};
use orc_registry::oci::platform::Platform;

/// Metadata for the imported image.
#[derive(Debug, Clone, Default)]
pub struct ImportOptions {
    /// The image is untagged if this is `None`.
    pub reference: Option<Reference>,
    /// Defaults to the host's platform.
    pub platform: Option<Platform>,
    pub config: ImageConfig,
    /// The comment in the history entry.
    pub message: Option<String>,
}

/// Creates the image. Blocking.
pub(crate) fn import(
    ingest: &Ingest,
    tar: impl Read + Send,
    options: &ImportOptions,
    now: Time,
) -> Result<Image> {
    // Validate first, so that a typo does not fail only after a large archive has been read.
    config::validate(&options.config)?;
    let layer = layer_import::import_layer(ingest, tar).context(|| "import the archive")?;
    let file = build_config(options, layer.diff_id, now);
    let (image, manifest) = ingest
        .store()
        .content()
        .write_image(&file, vec![layer.blob])?;
    let commit = Commit::new(&image.digest, &manifest, options.reference.as_ref());
    ingest.store().commit(ingest, &commit)
}

fn build_config(options: &ImportOptions, diff_id: Digest, now: Time) -> ConfigFile {
    let platform = options.platform.clone().unwrap_or_else(Platform::host);
    ConfigFile {
        created: Some(now),
        author: String::new(),
        architecture: platform.architecture,
        os: platform.os,
        variant: platform.variant,
        config: options.config.clone(),
        diff_ids: vec![diff_id],
        history: vec![History {
            created: Some(now),
            comment: options
                .message
                .as_deref()
                .unwrap_or("Imported from -")
                .into(),
            ..History::default()
        }],
    }
}
