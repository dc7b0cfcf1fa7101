//! Types for talking to registries, and for serving the host's own images as a registry.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// Configuration of the built-in registry server.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct ServeSpec {
    pub listen: SocketAddr,
    /// Whether pushes are accepted.
    #[serde(default)]
    pub writable: bool,
    /// Required, together with client CAs, on any address other than loopback.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<ServeTls>,
}

/// Certificates and keys as PEM text.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct ServeTls {
    pub certificate: String,
    /// The server's private key.
    pub key: String,
    /// The CAs that sign the required client certificates.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "ClientAuthorities")]
    pub client_cas: Option<String>,
}

/// An event from the built-in registry server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServeEvent {
    /// The server is listening on this address. Always the first event.
    Listening(SocketAddr),
    /// The server handled a request. Some of these events are dropped under load.
    #[serde(rename = "Answered")]
    Request {
        peer: SocketAddr,
        /// The HTTP method.
        method: String,
        /// The request path.
        path: String,
        /// The HTTP status.
        status: u16,
    },
}

/// The manifest that a reference resolves to on its registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteManifest {
    /// The digest of the manifest or index, `sha256:…`.
    pub digest: String,
    pub media_type: String,
    pub size_bytes: u64,
    /// Platforms such as `linux/arm64/v8`. Empty if it is not an image.
    pub platforms: Vec<String>,
}

/// What is known about an image that is compared with a tag.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct KnownImage {
    /// The digests of the manifests or indexes that it was pulled by, `sha256:…`.
    pub digests: Vec<String>,
    /// Without it, any change to an index counts, also one for another platform.
    pub id: Option<String>,
    /// Defaults to the daemon's.
    pub platform: Option<String>,
}

/// What a tag points to on its registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct TagComparison {
    pub digest: String,
    /// A pull would yield another image than the known one.
    pub moved: bool,
}

/// An OCI artifact: non-image documents stored in a registry under one name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct Artifact {
    /// The artifact type.
    pub media_type: String,
    /// The config's media type, for registries that predate `artifactType` (image-spec 1.0).
    pub config_type: Option<String>,
    pub layers: Vec<ArtifactLayer>,
    pub annotations: BTreeMap<String, String>,
}

/// One document of an artifact.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct ArtifactLayer {
    pub media_type: String,
    pub text: String,
    pub annotations: BTreeMap<String, String>,
}

/// An artifact as fetched from a registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct PulledArtifact {
    /// The digest of its manifest, `sha256:…`.
    pub digest: String,
    /// Its `media_type` is empty if only the config identifies the type.
    pub artifact: Artifact,
}

/// A registry's response to a login.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Login {
    /// A status message such as `Login Succeeded`.
    pub status: String,
    /// A token to use instead of the password from now on. Empty if the registry issued none.
    pub identity_token: String,
    /// The origin of the token service that received the credentials, if it is a separate one.
    pub token_service: Option<String>,
}
