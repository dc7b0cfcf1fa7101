//! The public description of a local image.

use orc_base::Time;
use orc_host::image::{History, ImageConfig};
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

/// A complete local image: its blobs are stored and its layers are unpacked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Image {
    /// The digest of its config.
    pub id: Digest,
    /// The digest of its manifest, as it would be pushed.
    pub manifest: Digest,
    /// Its tags, sorted. Empty if they have all moved to other images.
    pub references: Vec<Reference>,
    /// `name@sha256:…` for each registry it was pulled from or pushed to, in Docker's short form.
    pub repo_digests: Vec<String>,
    pub created: Option<Time>,
    /// The total size of its unpacked layers.
    pub size_bytes: u64,
    /// `amd64`, `arm64`, …
    pub architecture: String,
    /// `linux`.
    pub os: String,
    /// `v7`, `v8`, …, or empty.
    pub variant: String,
    pub author: String,
    pub config: ImageConfig,
    /// The diff IDs of its layers, lowest first.
    pub layers: Vec<Digest>,
    /// Unpacked bytes of each layer, in the order of `layers`.
    pub layer_sizes: Vec<u64>,
    /// The build history, oldest first.
    pub history: Vec<History>,
}
