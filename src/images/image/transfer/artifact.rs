//! Resolves a reference without pulling it, and pushes and pulls OCI artifacts (image-spec,
//! `manifest.md`, "Guidelines for Artifact Usage").
//!
//! An artifact is a few text documents. It is held in memory, so its size is tightly bounded.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};

use orc_base::{Context, Error, Kind, Result};
use orc_host::image::Credentials;
use orc_host::image::registry::{
    Artifact, ArtifactLayer, KnownImage, PulledArtifact, RemoteManifest, TagComparison,
};
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

use crate::transfer::push::Pushed;
use orc_registry::client::documents::FetchedManifest;
use orc_registry::client::http::HttpClient;
use orc_registry::client::session::{Access, Session};
use orc_registry::oci::config::{ConfigFile, MAX_CONFIG_BYTES};
use orc_registry::oci::manifest::{Descriptor, Document, MAX_DOCUMENT_BYTES, OCI_MANIFEST};
use orc_registry::oci::platform::Platform;

/// The media type and content of an empty config (image-spec 1.1, "Guidance for an Empty Descriptor").
const EMPTY_CONFIG: &str = "application/vnd.oci.empty.v1+json";
const EMPTY: &[u8] = b"{}";
/// Maximum number of platforms reported for an index.
const MAX_PLATFORMS: usize = 200;
/// Maximum number of documents in an artifact.
const MAX_DOCUMENTS: usize = 200;
/// Maximum total size of an artifact's documents.
const MAX_BYTES: u64 = 8 << 20;
const MAX_PARALLEL_FETCHES: usize = 8;

/// An image manifest with the fields that [`Document`] does not keep.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Manifest {
    #[serde(skip_deserializing)]
    schema_version: u32,
    #[serde(skip_deserializing)]
    media_type: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    artifact_type: Option<String>,
    config: Descriptor,
    layers: Vec<Layer>,
    #[serde(skip_serializing_if = "Option::is_none")]
    annotations: Option<BTreeMap<String, String>>,
}

#[derive(Serialize, Deserialize)]
struct Layer {
    #[serde(flatten)]
    descriptor: Descriptor,
    #[serde(skip_serializing_if = "Option::is_none")]
    annotations: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
struct Index {
    manifests: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    #[serde(default)]
    artifact_type: Option<String>,
    #[serde(flatten)]
    descriptor: Descriptor,
}

/// The manifest's bytes; equal artifacts have equal bytes.
fn manifest(artifact: &Artifact) -> Result<Vec<u8>> {
    let config_type = artifact.config_type.as_deref();
    let non_empty = |all: &BTreeMap<String, String>| (!all.is_empty()).then(|| all.clone());
    let layers = artifact.layers.iter().map(|layer| Layer {
        descriptor: Descriptor::of(&layer.media_type, layer.text.as_bytes()),
        annotations: non_empty(&layer.annotations),
    });
    let bytes = serde_json::to_vec(&Manifest {
        schema_version: 2,
        media_type: OCI_MANIFEST.into(),
        artifact_type: config_type.is_none().then(|| artifact.media_type.clone()),
        config: Descriptor::of(config_type.unwrap_or(EMPTY_CONFIG), EMPTY),
        layers: layers.collect(),
        annotations: non_empty(&artifact.annotations),
    })?;
    if bytes.len() as u64 > MAX_DOCUMENT_BYTES {
        return Err(Error::exhausted(format!(
            "the artifact manifest exceeds {MAX_DOCUMENT_BYTES} bytes"
        )));
    }
    Ok(bytes)
}

/// Pushes an artifact: first its documents, then the manifest under the tag of `reference`.
pub(crate) async fn push(
    http: &Arc<HttpClient>,
    reference: &Reference,
    artifact: &Artifact,
    credentials: Option<Credentials>,
) -> Result<Pushed> {
    let send = async {
        let (Some(tag), None) = (reference.tag(), reference.digest()) else {
            return Err(Error::invalid(
                "cannot push an artifact by digest: specify a tag",
            ));
        };
        let manifest = manifest(artifact)?;
        let session = Session::open(http, reference, Access::Push, &[], credentials).await?;
        let documents = artifact
            .layers
            .iter()
            .map(|layer| Bytes::from(layer.text.clone()));
        for bytes in documents.chain([Bytes::from_static(EMPTY)]) {
            let digest = Digest::of(&bytes);
            if !session.has_blob(&digest, bytes.len() as u64).await? {
                session.send_bytes(&digest, &bytes).await?;
            }
        }
        let pushed = Pushed {
            digest: Digest::of(&manifest),
            size_bytes: manifest.len() as u64,
        };
        session
            .put_manifest(tag, OCI_MANIFEST, manifest.into())
            .await
            .context(|| "upload the manifest")?;
        Ok(pushed)
    };
    send.await
        .context(|| format!("push {}", reference.familiar()))
}

/// Pulls an artifact. From an index, selects the last manifest with `media_type`.
pub(crate) async fn pull(
    http: &Arc<HttpClient>,
    reference: &Reference,
    media_type: &str,
    credentials: Option<Credentials>,
) -> Result<PulledArtifact> {
    let fetch = async {
        let session = Session::open(http, reference, Access::Pull, &[], credentials).await?;
        let root = session.manifest(reference).await?;
        let found = select_manifest(&session, root, media_type).await?;
        let manifest: Manifest = serde_json::from_slice(&found.bytes)?;
        check_limits(&manifest.layers)?;
        let fetches = manifest.layers.into_iter();
        let layers = stream::iter(fetches.map(|layer| fetch_document(&session, layer)))
            .buffered(MAX_PARALLEL_FETCHES)
            .try_collect()
            .await?;
        let artifact_type = manifest
            .artifact_type
            .filter(|artifact_type| !artifact_type.is_empty());
        Ok::<_, Error>(PulledArtifact {
            digest: found.digest.to_string(),
            artifact: Artifact {
                config_type: match artifact_type {
                    Some(_) => None,
                    None => Some(manifest.config.media_type),
                },
                media_type: artifact_type.unwrap_or_default(),
                layers,
                annotations: manifest.annotations.unwrap_or_default(),
            },
        })
    };
    fetch
        .await
        .context(|| format!("pull {}", reference.familiar()))
}

/// Returns `root` if it is a manifest, or else the index's manifest of that type.
async fn select_manifest(
    session: &Session,
    root: FetchedManifest,
    media_type: &str,
) -> Result<FetchedManifest> {
    let Document::Index(_) = &root.document else {
        return Ok(root);
    };
    let index: Index = serde_json::from_slice(&root.bytes)?;
    let mut entries = index.manifests.into_iter().rev();
    let selected = entries.find(|entry| entry.artifact_type.as_deref() == Some(media_type));
    let Some(entry) = selected else {
        return Err(Error::not_found(format!(
            "the index has no manifest of type `{media_type}`"
        )));
    };
    let found = session.manifest_by_descriptor(&entry.descriptor).await?;
    match found.document {
        Document::Manifest(_) => Ok(found),
        Document::Index(_) => Err(Error::invalid(
            "nested indexes are not supported for artifacts",
        )),
    }
}

/// Checks the declared layer count and sizes before anything is fetched.
fn check_limits(layers: &[Layer]) -> Result<()> {
    if layers.len() > MAX_DOCUMENTS {
        return Err(Error::exhausted(format!(
            "the artifact has too many layers: {} (limit {MAX_DOCUMENTS})",
            layers.len()
        )));
    }
    let sizes = layers.iter().map(|layer| layer.descriptor.size);
    let total = sizes.fold(0_u64, u64::saturating_add);
    if total > MAX_BYTES {
        return Err(Error::exhausted(format!(
            "the artifact is too large: {total} bytes (limit {MAX_BYTES})"
        )));
    }
    Ok(())
}

async fn fetch_document(session: &Session, layer: Layer) -> Result<ArtifactLayer> {
    let bytes = session
        .fetch_small_blob(&layer.descriptor, MAX_BYTES)
        .await?;
    Ok(ArtifactLayer {
        text: String::from_utf8(bytes.into())
            .map_err(|_| Error::invalid("artifact layer is not valid UTF-8"))?,
        media_type: layer.descriptor.media_type,
        annotations: layer.annotations.unwrap_or_default(),
    })
}

/// Resolves a reference on its registry.
pub(crate) async fn resolve_manifest(
    http: &Arc<HttpClient>,
    reference: &Reference,
    credentials: Option<Credentials>,
) -> Result<RemoteManifest> {
    let lookup = async {
        let session = Session::open(http, reference, Access::Pull, &[], credentials).await?;
        let fetched = session.manifest(reference).await?;
        let platforms: Vec<Platform> = match &fetched.document {
            Document::Index(index) => {
                let entries = index.manifests.iter();
                let platforms = entries.filter_map(|entry| entry.platform.clone());
                // Attestations use the platform `unknown/unknown`.
                let known = platforms.filter(|platform| platform.os != "unknown");
                known.take(MAX_PLATFORMS).collect()
            }
            Document::Manifest(manifest) => platform(&session, &manifest.config).await?,
        };
        Ok::<_, Error>(RemoteManifest {
            digest: fetched.digest.to_string(),
            media_type: fetched.document.media_type().to_owned(),
            size_bytes: fetched.bytes.len() as u64,
            platforms: platforms.iter().map(Platform::to_string).collect(),
        })
    };
    lookup
        .await
        .context(|| format!("resolve {}", reference.familiar()))
}

pub(crate) async fn check_manifest(
    http: &Arc<HttpClient>,
    reference: &Reference,
    credentials: Option<Credentials>,
) -> Result<()> {
    let session = Session::open(http, reference, Access::Pull, &[], credentials).await?;
    session.check_manifest(reference).await
}

/// An unchanged tag costs one HEAD request, which Docker Hub does not count as a pull.
pub(crate) async fn compare_tag(
    http: &Arc<HttpClient>,
    reference: &Reference,
    known: &KnownImage,
    credentials: Option<Credentials>,
) -> Result<TagComparison> {
    let session = Session::open(http, reference, Access::Pull, &[], credentials).await?;
    let is_known = |digest: &Digest| {
        known
            .digests
            .iter()
            .chain(&known.id)
            .any(|own| own == digest.as_str())
    };
    if let Some(digest) = session
        .resolve_tag(reference.version())
        .await
        .filter(is_known)
    {
        return Ok(TagComparison {
            digest: digest.to_string(),
            moved: false,
        });
    }
    let mut fetched = session.manifest(reference).await?;
    let digest = fetched.digest.clone();
    if let Document::Index(index) = &fetched.document
        && known.id.is_some()
        && !is_known(&digest)
    {
        let platform = match &known.platform {
            Some(text) => text.parse()?,
            None => Platform::host(),
        };
        fetched = session
            .manifest_by_descriptor(index.select(&platform)?)
            .await?;
    }
    let is_same = is_known(&fetched.digest)
        || matches!(&fetched.document, Document::Manifest(manifest) if is_known(&manifest.config.digest));
    Ok(TagComparison {
        digest: digest.to_string(),
        moved: !is_same,
    })
}

/// The platform in an image config. Empty if the blob is not an image config.
async fn platform(session: &Session, config: &Descriptor) -> Result<Vec<Platform>> {
    let bytes = match session.fetch_small_blob(config, MAX_CONFIG_BYTES).await {
        Err(error) if matches!(error.kind(), Kind::Exhausted | Kind::NotFound) => {
            return Ok(Vec::new());
        }
        other => other?,
    };
    let file = ConfigFile::parse(&bytes);
    let known = file.ok().filter(|file| !file.os.is_empty());
    let platform = known.map(|file| file.platform());
    Ok(platform.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn artifact(config_type: Option<&str>) -> Artifact {
        Artifact {
            media_type: "application/vnd.example.thing".into(),
            config_type: config_type.map(str::to_owned),
            layers: vec![ArtifactLayer {
                media_type: "text/plain".into(),
                text: "hello".into(),
                annotations: [("k".to_owned(), "v".to_owned())].into(),
            }],
            annotations: BTreeMap::new(),
        }
    }

    #[test]
    fn builds_oci_1_0_and_1_1_manifests() {
        let hello = Digest::of(b"hello");
        let empty = Digest::of(b"{}");
        let new = String::from_utf8(manifest(&artifact(None)).unwrap()).unwrap();
        assert_eq!(
            new,
            format!(
                r#"{{"schemaVersion":2,"mediaType":"{OCI_MANIFEST}","artifactType":"application/vnd.example.thing","config":{{"mediaType":"{EMPTY_CONFIG}","digest":"{empty}","size":2}},"layers":[{{"mediaType":"text/plain","digest":"{hello}","size":5,"annotations":{{"k":"v"}}}}]}}"#
            )
        );
        let old = String::from_utf8(manifest(&artifact(Some("x/config"))).unwrap()).unwrap();
        assert!(!old.contains("artifactType") && old.contains(r#""mediaType":"x/config""#));
        Document::parse(new.as_bytes(), &[]).expect("the manifest should parse");
    }
}
