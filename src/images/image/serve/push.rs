//! Turns a pushed manifest into a local image: checks its blobs, unpacks its layers and tags it, as a pull
//! does.

use futures_util::{StreamExt, TryStreamExt, stream};
use hyper::StatusCode;

use orc_base::{Context, Kind};
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

use crate::serve::error::RegistryError;
use crate::serve::lease::Lease;
use crate::store::content::Content;
use crate::store::{Commit, Ingest};
use crate::unpack::unpacker::unpack_blob;
use orc_registry::oci::manifest::{Descriptor, Document, Manifest};

const MAX_PARALLEL_UNPACKS: usize = 3;

/// Parses a pushed manifest. `media_type` is the request's `Content-Type`.
pub(super) fn parse_manifest(
    bytes: &[u8],
    media_type: Option<&str>,
) -> Result<Document, RegistryError> {
    let announced: Vec<&str> = media_type.into_iter().collect();
    Document::parse(bytes, &announced)
        .map_err(|error| RegistryError::manifest_invalid(error.to_string()))
}

/// Creates an image from the manifest and names it `reference`.
pub(super) async fn commit_image(
    ingest: Ingest,
    lease: &Lease,
    reference: Reference,
    bytes: Vec<u8>,
    manifest: Manifest,
) -> Result<Digest, RegistryError> {
    let content = ingest.store().content();
    let blobs = manifest.layers.iter().chain([&manifest.config]);
    for blob in blobs {
        check_blob(content, lease, blob)?;
    }
    let config = content
        .config(&manifest.config.digest)
        .context(|| "image config")?;
    if config.diff_ids.len() != manifest.layers.len() {
        return Err(RegistryError::manifest_invalid(format!(
            "the manifest has {} layers, but the image config lists {}",
            manifest.layers.len(),
            config.diff_ids.len()
        )));
    }
    let blobs = manifest.layers.iter().map(|layer| layer.digest.clone());
    let layers: Vec<(Digest, Digest)> = blobs.zip(config.diff_ids).collect();
    stream::iter(layers)
        .map(|(blob, diff_id)| {
            let ingest = ingest.clone();
            async move { unpack_blob(&ingest, &blob, &diff_id, |_| ()).await }
        })
        .buffer_unordered(MAX_PARALLEL_UNPACKS)
        .try_collect::<()>()
        .await?;
    let committed = tokio::task::spawn_blocking(move || {
        let digest = Digest::of(&bytes);
        let content = ingest.store().content();
        content.write_whole(&digest, &bytes)?;
        let commit = Commit::new(&digest, &manifest, Some(&reference));
        ingest.store().commit(&ingest, &commit)?;
        Ok(digest)
    });
    committed
        .await
        .map_err(|error| orc_base::Error::internal(format!("push task failed: {error}")))?
}

/// Checks that a blob referenced by the manifest has been uploaded and has the declared size.
pub(super) fn check_blob(
    content: &Content,
    lease: &Lease,
    blob: &Descriptor,
) -> Result<(), RegistryError> {
    let unknown = || {
        let message = format!(
            "blob {} not found: upload it before the manifest",
            blob.digest
        );
        RegistryError::new(StatusCode::BAD_REQUEST, "MANIFEST_BLOB_UNKNOWN", message)
    };
    if !lease.is_visible(&blob.digest) {
        return Err(unknown());
    }
    match content.size(&blob.digest) {
        Ok(size) if size == blob.size => Ok(()),
        Ok(size) => Err(RegistryError::manifest_invalid(format!(
            "size mismatch for blob {}: got {size} bytes, but the manifest declares {}",
            blob.digest, blob.size
        ))),
        Err(error) if error.kind() == Kind::NotFound => Err(unknown()),
        Err(error) => Err(error.into()),
    }
}
