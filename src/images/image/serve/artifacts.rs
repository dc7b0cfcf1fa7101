//! Pushed indexes and artifacts, and the referrers API over them.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use orc_base::Result;
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

use crate::serve::error::RegistryError;
use crate::serve::lease::Lease;
use crate::serve::push;
use crate::store::index::StoredIndex;
use crate::store::{Ingest, Store};
use orc_registry::oci::manifest::{Descriptor, Document, MAX_DOCUMENT_BYTES, OCI_INDEX};

/// Stores a manifest or index under `name`. Everything that it lists must already have been pushed. Blocking.
pub(super) fn store_artifact(
    ingest: &Ingest,
    lease: &Lease,
    name: &Reference,
    bytes: &[u8],
    document: Document,
) -> Result<Digest, RegistryError> {
    let content = ingest.store().content();
    let descriptor = Descriptor::of(document.media_type(), bytes);
    let digest = descriptor.digest.clone();
    let mut blobs = BTreeMap::from([(digest.clone(), descriptor.size)]);
    let mut pending = vec![document];
    while let Some(document) = pending.pop() {
        let (parts, is_index) = match document {
            Document::Manifest(manifest) => {
                ([vec![manifest.config], manifest.layers].concat(), false)
            }
            Document::Index(index) => (index.manifests, true),
        };
        for part in parts {
            push::check_blob(content, lease, &part)?;
            if blobs.insert(part.digest.clone(), part.size).is_none() && is_index {
                let bytes = content.read(&part.digest, MAX_DOCUMENT_BYTES)?;
                pending.push(push::parse_manifest(&bytes, Some(&part.media_type))?);
            }
        }
    }
    content.write_whole(&digest, bytes)?;
    let artifact = StoredIndex { descriptor, blobs };
    ingest.store().commit_artifact(ingest, name, artifact)?;
    Ok(digest)
}

/// Whether a stored artifact is, or lists, the manifest `digest`.
pub(super) fn has_manifest(store: &Store, digest: &Digest) -> bool {
    let is_document = || {
        let bytes = store.content().read(digest, MAX_DOCUMENT_BYTES);
        bytes.is_ok_and(|bytes| Document::parse(&bytes, &[]).is_ok())
    };
    let mut artifacts = store.artifacts().into_values();
    artifacts.any(|artifact| artifact.blobs.contains_key(digest)) && is_document()
}

/// The digest in the `subject` of a manifest.
pub(super) fn subject(manifest: &Value) -> Option<Digest> {
    Digest::parse(manifest["subject"]["digest"].as_str()?).ok()
}

/// Returns an index of the artifacts in `repository` whose subject is `digest`. Blocking.
pub(super) fn referrers(store: &Store, repository: &Reference, digest: &Digest) -> Result<Value> {
    let mut found = BTreeMap::new();
    for (name, StoredIndex { descriptor, .. }) in store.artifacts() {
        if name.name() != repository.name() {
            continue;
        }
        let bytes = store
            .content()
            .read(&descriptor.digest, MAX_DOCUMENT_BYTES)?;
        let manifest: Value = serde_json::from_slice(&bytes)?;
        if subject(&manifest).as_ref() != Some(digest) {
            continue;
        }
        let mut entry = serde_json::to_value(&descriptor)?;
        let kind = manifest.get("artifactType");
        if let Some(kind) = kind.or_else(|| manifest.pointer("/config/mediaType")) {
            entry["artifactType"] = kind.clone();
        }
        if let Some(annotations) = manifest.get("annotations") {
            entry["annotations"] = annotations.clone();
        }
        found.insert(descriptor.digest, entry);
    }
    let manifests: Vec<Value> = found.into_values().collect();
    Ok(json!({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": manifests}))
}
