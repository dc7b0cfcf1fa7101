//! The archive of a root file system becomes an image of one layer.

use std::io::Read;

use orc_base::{Context, Result, Time};
use orc_host::image::{History, ImageConfig};
use orc_spec::digest::Digest;
use orc_spec::reference::Reference;

use crate::archive::intake;
use crate::image::Image;
use crate::oci::config::{self, ConfigFile};
use crate::oci::platform::Platform;
use crate::store::{Commit, Ingest};

/// What to make of the archive.
#[derive(Debug, Clone, Default)]
pub struct ImportOptions {
    /// The name of the image; nameless without one.
    pub reference: Option<Reference>,
    /// The config of the image.
    pub config: ImageConfig,
    /// A word about it for its history.
    pub message: Option<String>,
}

/// Makes the image. Blocks.
pub(crate) fn import(
    ingest: &Ingest,
    tar: impl Read + Send,
    options: &ImportOptions,
    now: Time,
) -> Result<Image> {
    // Before the archive is read: a typing error should not cost a gigabyte.
    config::validate(&options.config)?;
    let layer = intake::take(ingest, tar).context(|| "import the archive")?;
    let message = options.message.as_deref();
    let file = describe(options.config.clone(), layer.diff_id, message, now);
    let (image, manifest) = ingest
        .store()
        .content()
        .write_image(&file, vec![layer.blob])?;
    let commit = Commit::new(&image.digest, &manifest, options.reference.as_ref());
    ingest.store().commit(ingest, &commit)
}

fn describe(config: ImageConfig, diff_id: Digest, message: Option<&str>, now: Time) -> ConfigFile {
    let host = Platform::host();
    ConfigFile {
        created: Some(now),
        author: String::new(),
        architecture: host.architecture,
        os: host.os,
        variant: host.variant,
        config,
        diff_ids: vec![diff_id],
        history: vec![History {
            created: Some(now),
            comment: message.unwrap_or("Imported from -").into(),
            ..History::default()
        }],
    }
}
