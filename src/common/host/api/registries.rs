//! [`Registries`]: the registry operations of a [`crate::Host`].

use async_trait::async_trait;
use orc_base::{Error, Result};

use crate::image::Credentials;
use crate::image::registry::{
    Artifact, KnownImage, Login, PulledArtifact, RemoteManifest, ServeEvent, ServeSpec,
    TagComparison,
};
use crate::stream::Stream;

/// Registry operations that leave the local images unchanged.
#[async_trait]
pub trait Registries: Send + Sync {
    /// Verifies credentials against a registry. Fails with `Denied` if they are rejected.
    async fn log_in(&self, registry: &str, credentials: &Credentials) -> Result<Login> {
        let _ = (registry, credentials);
        Err(Error::unsupported(
            "this host does not support registry access",
        ))
    }

    /// The tags of a repository on its registry.
    async fn list_tags(
        &self,
        repository: &str,
        credentials: Option<Credentials>,
    ) -> Result<Vec<String>> {
        let _ = (repository, credentials);
        Err(Error::unsupported(
            "this host does not support registry access",
        ))
    }

    /// Resolves a reference on its registry without pulling the image.
    async fn resolve_image(
        &self,
        reference: &str,
        credentials: Option<Credentials>,
    ) -> Result<RemoteManifest> {
        let _ = (reference, credentials);
        Err(Error::unsupported(
            "this host does not support registry access",
        ))
    }

    /// Succeeds if the registry would serve the image. Unlike a lookup, this need not count as a pull.
    async fn check_image(&self, reference: &str, credentials: Option<Credentials>) -> Result<()> {
        self.resolve_image(reference, credentials).await.map(drop)
    }

    /// Compares a tag on its registry with an image, without pulling it.
    async fn compare_tag(
        &self,
        reference: &str,
        known: &KnownImage,
        credentials: Option<Credentials>,
    ) -> Result<TagComparison> {
        let _ = (reference, known, credentials);
        Err(Error::unsupported(
            "this host does not support registry access",
        ))
    }

    /// Pushes an OCI artifact and returns the digest of its manifest.
    async fn push_artifact(
        &self,
        reference: &str,
        artifact: &Artifact,
        credentials: Option<Credentials>,
    ) -> Result<String> {
        let _ = (reference, artifact, credentials);
        Err(Error::unsupported(
            "this host does not support registry access",
        ))
    }

    /// Pulls an OCI artifact with all its contents. From an index, it selects the one with `media_type`.
    async fn pull_artifact(
        &self,
        reference: &str,
        media_type: &str,
        credentials: Option<Credentials>,
    ) -> Result<PulledArtifact> {
        let _ = (reference, media_type, credentials);
        Err(Error::unsupported(
            "this host does not support registry access",
        ))
    }

    /// Serves this host's images as a registry until the stream is dropped.
    async fn serve_registry(&self, spec: &ServeSpec) -> Result<Stream<ServeEvent>> {
        let _ = spec;
        Err(Error::unsupported(
            "this host does not support serving a registry",
        ))
    }
}
