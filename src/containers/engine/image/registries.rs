//! Registry operations of the host API: login, tags, artifacts and the built-in registry.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use orc_base::Result;
use orc_host::image::Credentials;
use orc_host::image::registry::{
    Artifact, KnownImage, Login, PulledArtifact, RemoteManifest, ServeEvent, ServeSpec,
    TagComparison,
};
use orc_host::stream::Stream;
use orc_image::serve::options::ServeOptions;
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

use crate::core::Core;
use crate::image::images::container_using_image;

/// Verifies credentials against a registry.
pub(crate) async fn log_in(
    core: &Core,
    registry: &str,
    credentials: &Credentials,
) -> Result<Login> {
    let token_service = core
        .request_images()
        .log_in(registry, credentials.clone())
        .await?;
    Ok(Login {
        status: "Login Succeeded".into(),
        identity_token: String::new(),
        token_service,
    })
}

pub(crate) async fn list_tags(
    core: &Core,
    repository: &str,
    credentials: Option<Credentials>,
) -> Result<Vec<String>> {
    let reference = Reference::parse(repository)?;
    core.request_images()
        .list_tags(&reference, credentials)
        .await
}

/// Resolves a reference on its registry.
pub(crate) async fn resolve_manifest(
    core: &Core,
    reference: &str,
    credentials: Option<Credentials>,
) -> Result<RemoteManifest> {
    let reference = Reference::parse(reference)?;
    core.request_images()
        .resolve_manifest(&reference, credentials)
        .await
}

pub(crate) async fn check_manifest(
    core: &Core,
    reference: &str,
    credentials: Option<Credentials>,
) -> Result<()> {
    let reference = Reference::parse(reference)?;
    core.request_images()
        .check_manifest(&reference, credentials)
        .await
}

pub(crate) async fn compare_tag(
    core: &Core,
    reference: &str,
    known: &KnownImage,
    credentials: Option<Credentials>,
) -> Result<TagComparison> {
    let reference = Reference::parse(reference)?;
    core.request_images()
        .compare_tag(&reference, known, credentials)
        .await
}

/// Pushes an OCI artifact and returns its digest.
pub(crate) async fn push_artifact(
    core: &Core,
    reference: &str,
    artifact: &Artifact,
    credentials: Option<Credentials>,
) -> Result<String> {
    let reference = Reference::parse(reference)?;
    let pushed = core
        .request_images()
        .push_artifact(&reference, artifact, credentials)
        .await?;
    Ok(pushed.digest.to_string())
}

/// Pulls an OCI artifact that consists of text documents.
pub(crate) async fn pull_artifact(
    core: &Core,
    reference: &str,
    media_type: &str,
    credentials: Option<Credentials>,
) -> Result<PulledArtifact> {
    let reference = Reference::parse(reference)?;
    core.request_images()
        .pull_artifact(&reference, media_type, credentials)
        .await
}

/// Serves this host's images as a registry until the stream is dropped.
pub(crate) async fn serve(core: &Arc<Core>, spec: &ServeSpec) -> Result<Stream<ServeEvent>> {
    let weak = Arc::downgrade(core);
    let options = ServeOptions {
        listen: spec.listen,
        writable: spec.writable,
        tls: spec.tls.clone(),
        api_socket: core.socket.clone(),
        in_use: Arc::new(move |id: &Digest| {
            let core = weak.upgrade()?;
            container_using_image(&core, id.as_str())
        }),
    };
    let server = core.images.serve_registry(options).await?;
    tracing::info!(address = %server.address(), writable = spec.writable, "serving images");
    let listening = ServeEvent::Listening(server.address());
    let requests = stream::unfold(server, |mut server| async move {
        let request = server.next_request().await?;
        let event = ServeEvent::Request {
            peer: request.peer,
            method: request.method,
            path: request.path,
            status: request.status,
        };
        Some((Ok(event), server))
    });
    Ok(Box::pin(stream::iter([Ok(listening)]).chain(requests)))
}
