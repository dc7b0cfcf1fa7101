//! File names and formats in an image archive: Docker's `manifest.json` and `repositories`, and the OCI image
//! layout's `index.json` and `oci-layout`.
//!
//! Used for both reading and writing. Performs no I/O.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

use orc_registry::oci::manifest::Descriptor;

pub(crate) const DOCKER_MANIFEST: &str = "manifest.json";
pub(crate) const DOCKER_REPOSITORIES: &str = "repositories";
/// File name of the index of an OCI layout.
pub const OCI_INDEX: &str = "index.json";
/// File name of the marker of an OCI layout.
pub const OCI_LAYOUT: &str = "oci-layout";
/// Contents of [`OCI_LAYOUT`].
pub const OCI_LAYOUT_TEXT: &[u8] = br#"{"imageLayoutVersion":"1.0.0"}"#;
/// The annotation in which containerd and Docker store an image's full name.
pub(crate) const FULL_NAME: &str = "io.containerd.image.name";
/// The OCI name annotation. The specification intends a tag, but some tools write a full name.
pub const REF_NAME: &str = "org.opencontainers.image.ref.name";

/// One image in Docker's `manifest.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct DockerImage {
    pub(crate) config: String,
    #[serde(default)]
    pub(crate) repo_tags: Option<Vec<String>>,
    #[serde(default)]
    pub(crate) layers: Option<Vec<String>>,
}

/// The `repositories` file: the top layer of each name and tag, for Docker before 1.10.
pub(crate) type Repositories = BTreeMap<String, BTreeMap<String, String>>;

/// The serialized form of `index.json`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Index {
    /// Always 2.
    pub schema_version: u32,
    /// The media type of an OCI index.
    pub media_type: &'static str,
    /// The images in the layout.
    pub manifests: Vec<IndexEntry>,
}

/// An entry of `index.json` with its name annotations.
#[derive(Debug, Clone, Serialize)]
pub struct IndexEntry {
    /// Points to the manifest.
    #[serde(flatten)]
    pub descriptor: Descriptor,
    /// The image name and tag.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<&'static str, String>,
}

/// The annotations of `index.json`, which hold the image names.
#[derive(Debug, Default, Deserialize)]
pub struct IndexAnnotations {
    /// In the order of the index.
    #[serde(default)]
    pub manifests: Vec<Annotations>,
}

/// The annotations of one entry of `index.json`.
#[derive(Debug, Default, Deserialize)]
pub struct Annotations {
    /// Absent or `null` for an unnamed image.
    #[serde(default)]
    pub annotations: Option<BTreeMap<String, String>>,
}

impl Annotations {
    /// Returns the full image name, if any. A bare tag does not count.
    pub(crate) fn name(&self) -> Option<&str> {
        let annotations = self.annotations.as_ref()?;
        let full = annotations.get(FULL_NAME);
        let other = annotations
            .get(REF_NAME)
            .filter(|name| name.contains(['/', ':']));
        full.or(other).map(String::as_str)
    }
}

/// The path of a blob in an archive.
pub fn blob_path(digest: &Digest) -> String {
    format!("blobs/{}/{}", digest.algorithm().name(), digest.hex())
}

/// The name annotations for an image reference.
pub(crate) fn annotations(reference: &Reference) -> BTreeMap<&'static str, String> {
    let tag = reference.tag().unwrap_or_default();
    BTreeMap::from([(FULL_NAME, reference.to_string()), (REF_NAME, tag.into())])
}
