//! Downloads corrupt blobs again by pulling the images that reference them.
//!
//! All bad blobs are moved aside first, so that no pull mistakes them for good ones. Those that no registry
//! has are moved back, and `check` decides what to do with them.

use std::collections::BTreeSet;
use std::sync::Arc;

use orc_base::{Error, Result};
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

use crate::store::Store;
use crate::store::catalog::{ImageContents, Role};
use crate::store::content::Aside;
use crate::transfer::pull::{self, PullOptions};
use orc_host::progress::Silent;
use orc_registry::client::http::HttpClient;

/// A blob that is missing or corrupt.
#[derive(Debug, Clone)]
pub(crate) struct BadBlob {
    pub(crate) digest: Digest,
    pub(crate) role: Role,
    pub(crate) problem: String,
    pub(crate) images: Vec<ImageContents>,
    /// The manifests in `images` that reference the blob. A config is referenced by all of them.
    pub(crate) manifests: BTreeSet<Digest>,
    /// The display names of those manifests.
    pub(crate) names: BTreeSet<String>,
    /// The result of downloading it again.
    pub(crate) fetched: Result<(), Error>,
}

impl BadBlob {
    /// Whether pulling `manifest` would fetch this blob.
    fn belongs_to(&self, manifest: &Digest) -> bool {
        self.role == Role::Config || self.manifests.contains(manifest)
    }
}

/// Downloads the blobs from registries that had their images. A bad blob stays in place if none has it.
pub(crate) async fn fetch_again(
    http: &Arc<HttpClient>,
    store: &Store,
    bad: &mut [BadBlob],
) -> Result<()> {
    let content = store.content();
    let set_aside = |blob: &BadBlob| content.set_aside(&blob.digest);
    let asides: Vec<Aside> = bad.iter().map(set_aside).collect::<Result<_>>()?;
    for blob in bad.iter_mut() {
        blob.fetched = fetch(http, store, blob).await;
    }
    for (blob, aside) in bad.iter().zip(asides) {
        match &blob.fetched {
            Ok(()) => aside.discard()?,
            Err(_) => aside.restore()?,
        }
    }
    Ok(())
}

async fn fetch(http: &Arc<HttpClient>, store: &Store, blob: &BadBlob) -> Result<()> {
    let mut failure = Error::not_found("no known registry has this blob");
    for image in &blob.images {
        let may_have_blob = |name: &&Reference| {
            let digest = name.digest();
            digest.is_none_or(|manifest| {
                !image.manifests.contains_key(manifest) || blob.belongs_to(manifest)
            })
        };
        for name in image.repo_digests.iter().filter(may_have_blob) {
            if store.content().contains(&blob.digest) {
                return Ok(());
            }
            let options = PullOptions {
                platform: store.platform(&image.id),
                ..PullOptions::default()
            };
            match pull::pull(http, store, name, &options, &Silent).await {
                Ok(_) => failure = Error::not_found("the registry now serves a different image"),
                Err(error) => failure = error,
            }
        }
    }
    match store.content().contains(&blob.digest) {
        true => Ok(()),
        false => Err(failure),
    }
}
