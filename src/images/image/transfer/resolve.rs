//! Resolves an image name to the manifest and config for a platform.
//!
//! After the first request, everything is fetched by digest and verified against its descriptor. The nesting
//! depth of indexes is bounded.

use bytes::Bytes;

use orc_base::{Context, Error, Result};
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

use crate::store::Store;
use crate::store::content::Content;
use orc_registry::client::documents::FetchedManifest;
use orc_registry::client::session::Session;
use orc_registry::oci::config::{ConfigFile, MAX_CONFIG_BYTES};
use orc_registry::oci::manifest::{self, Document, MAX_DEPTH, Manifest};
use orc_registry::oci::platform::Platform;

/// A resolved image.
#[derive(Debug, Clone)]
pub struct Resolved {
    /// The digest that the name refers to: that of an index or of the manifest.
    pub target: Digest,
    /// The manifest's digest.
    pub digest: Digest,
    /// The manifest as received.
    pub bytes: Bytes,
    /// The parsed manifest.
    pub manifest: Manifest,
    /// The parsed image config.
    pub config: ConfigFile,
    /// The image config as received.
    pub config_bytes: Bytes,
    /// The image's platform, if it differs from the requested one.
    pub mismatch: Option<Platform>,
}

/// Resolves an image. `platform` selects from an index; the default is the host's.
pub async fn resolve(
    session: &Session,
    store: &Store,
    reference: &Reference,
    platform: Option<&Platform>,
) -> Result<Resolved> {
    let wanted = platform.map_or_else(Platform::host, Platform::normalised);
    let content = store.content();
    let (target, root) = match resolve_if_unchanged(session, store, reference, &wanted).await {
        Some(local) => local,
        None => {
            let root = session.manifest(reference).await?;
            (root.digest.clone(), root)
        }
    };
    let (fetched, manifest) = select_manifest(session, root, &wanted).await?;
    manifest::require_image(&manifest)?;
    let config_bytes = config(session, content, &manifest).await?;
    let config = ConfigFile::parse(&config_bytes)
        .context(|| format!("image config {}", manifest.config.digest.short()))?;
    check_layers(&manifest, &config)?;
    let mismatch = check_platform(&config, &wanted)?;
    Ok(Resolved {
        target,
        digest: fetched.digest,
        bytes: fetched.bytes,
        manifest,
        config,
        config_bytes,
        mismatch,
    })
}

/// Returns the tag's digest and the local manifest if the tag still refers to the local image.
async fn resolve_if_unchanged(
    session: &Session,
    store: &Store,
    reference: &Reference,
    wanted: &Platform,
) -> Option<(Digest, FetchedManifest)> {
    let tag = reference.tag().filter(|_| reference.digest().is_none())?;
    let (image, digest) = store.find_manifest(&reference.to_string()).ok()?;
    let bytes = store
        .content()
        .read(&digest, manifest::MAX_DOCUMENT_BYTES)
        .ok()?;
    let document = Document::parse(&bytes, &[]).ok()?;
    let Document::Manifest(manifest) = &document else {
        return None;
    };
    let complete = manifest
        .layers
        .iter()
        .all(|layer| store.content().contains(&layer.digest));
    // The index is not stored, so another platform needs a GET.
    if !complete || store.platform(&image.id)?.normalised() != *wanted {
        return None;
    }
    let target = session.resolve_tag(tag).await?;
    let suffix = format!("@{target}");
    let known = image
        .repo_digests
        .iter()
        .any(|name| name.ends_with(&suffix));
    known.then(|| {
        (
            target,
            FetchedManifest {
                digest,
                bytes: bytes.into(),
                document,
            },
        )
    })
}

/// Follows indexes, selecting by platform, until it reaches a manifest.
async fn select_manifest(
    session: &Session,
    root: FetchedManifest,
    wanted: &Platform,
) -> Result<(FetchedManifest, Manifest)> {
    let mut fetched = root;
    for _ in 0..MAX_DEPTH {
        let index = match &fetched.document {
            Document::Manifest(manifest) => {
                let manifest = manifest.clone();
                return Ok((fetched, manifest));
            }
            Document::Index(index) => index,
        };
        fetched = session
            .manifest_by_descriptor(index.select(wanted)?)
            .await?;
    }
    Err(Error::invalid(format!(
        "image indexes are nested more than {MAX_DEPTH} levels deep"
    )))
}

async fn config(session: &Session, content: &Content, manifest: &Manifest) -> Result<Bytes> {
    let descriptor = &manifest.config;
    if content.contains(&descriptor.digest) {
        let bytes = content.read(&descriptor.digest, MAX_CONFIG_BYTES)?;
        return Ok(bytes.into());
    }
    session
        .fetch_small_blob(descriptor, MAX_CONFIG_BYTES)
        .await
        .context(|| "fetch the image config")
}

fn check_layers(manifest: &Manifest, config: &ConfigFile) -> Result<()> {
    let (layers, diff_ids) = (manifest.layers.len(), config.diff_ids.len());
    if layers != diff_ids {
        return Err(Error::invalid(format!(
            "the manifest has {layers} layers, but the image config lists {diff_ids}"
        )));
    }
    for (index, layer) in manifest.layers.iter().enumerate() {
        let duplicate = manifest.layers[..index]
            .iter()
            .zip(&config.diff_ids)
            .find(|(other, _)| other.digest == layer.digest);
        if let Some((other, diff_id)) = duplicate
            && (other.size != layer.size || *diff_id != config.diff_ids[index])
        {
            return Err(Error::invalid(format!(
                "layer {} is listed twice with different sizes or diff IDs",
                layer.digest.short()
            )));
        }
    }
    Ok(())
}

/// An image without an index may be for any platform. Returns it if it is for another CPU, which is no error, as in
/// Docker: an emulator may run the image, and a build may only copy from it.
fn check_platform(config: &ConfigFile, wanted: &Platform) -> Result<Option<Platform>> {
    let image = config.platform();
    if !image.os.is_empty() && image.os != wanted.os {
        return Err(Error::not_found(format!(
            "no matching manifest for {wanted}; the image platform is {image}"
        )));
    }
    if image.architecture.is_empty() || wanted.accepts(&image) {
        return Ok(None);
    }
    // Many ARM images do not specify a variant.
    Ok((image.architecture != wanted.architecture).then_some(image))
}
