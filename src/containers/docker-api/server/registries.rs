//! Handlers for registry logins and manifest lookups, and for orc's extensions: tag listing and OCI artifacts.

use std::time::Duration;

use orc_base::{Error, Result};

use crate::convert::{image, registry};
use crate::server::call::Call;
use crate::server::reply::{self, Reply};
use crate::wire::registry as wire;

/// The timeout of a manifest lookup if the image exists locally. Without it, an offline host would wait much
/// longer.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// `POST /auth`: verifies the credentials with the registry.
pub(crate) async fn log_in(mut call: Call) -> Result<Reply> {
    let (registry, credentials) = registry::login_from_wire(call.json().await?)?;
    let login = call.host.log_in(&registry, &credentials).await?;
    reply::ok(&wire::LoginReply {
        status: login.status,
        identity_token: login.identity_token,
        orc_token_service: login.token_service,
    })
}

/// `GET /orc/tags?repository=…`
pub(crate) async fn tags(call: Call) -> Result<Reply> {
    let repository = call.query.required("repository")?.to_owned();
    let header = call.header("x-registry-auth").unwrap_or_default();
    let credentials = image::auth_from_header(header)?;
    let tags = call.host.list_tags(&repository, credentials).await?;
    reply::ok(&wire::Tags { tags })
}

/// `POST /orc/v1/tags/compare?reference=…`
pub(crate) async fn compare_tag(mut call: Call) -> Result<Reply> {
    let reference = call.query.required("reference")?.to_owned();
    let header = call.header("x-registry-auth").unwrap_or_default();
    let credentials = image::auth_from_header(header)?;
    let known = call.json().await?;
    reply::ok(
        &call
            .host
            .compare_tag(&reference, &known, credentials)
            .await?,
    )
}

/// `GET /distribution/{..}/json`: resolves a reference on its registry. The docker CLI calls this before it
/// creates a service, and tolerates a failure.
pub(crate) async fn look_up(call: Call) -> Result<Reply> {
    let header = call.header("x-registry-auth").unwrap_or_default();
    let credentials = image::auth_from_header(header)?;
    // orc's client asks only whether the image is readable.
    if call.query.flag("orc-check") {
        call.host.check_image(&call.name, credentials).await?;
        return reply::ok(&serde_json::Map::new());
    }
    let lookup = call.host.resolve_image(&call.name, credentials);
    let manifest = match call.host.inspect_image(&call.name).await {
        Ok(_) => tokio::time::timeout(LOOKUP_TIMEOUT, lookup)
            .await
            .map_err(|_| {
                Error::timeout(format!(
                    "timed out waiting for the registry of {}",
                    call.name
                ))
            })?,
        Err(_) => lookup.await,
    };
    reply::ok(&registry::manifest_to_wire(manifest?))
}

/// `POST /orc/artifact?reference=…`: pushes an OCI artifact.
pub(crate) async fn push_artifact(mut call: Call) -> Result<Reply> {
    let reference = call.query.required("reference")?.to_owned();
    let header = call.header("x-registry-auth").unwrap_or_default();
    let credentials = image::auth_from_header(header)?;
    let artifact: orc_host::image::registry::Artifact = call.json().await?;
    let digest = call
        .host
        .push_artifact(&reference, &artifact, credentials)
        .await?;
    reply::ok(&wire::Stored { digest })
}

/// `GET /orc/artifact?reference=…&type=…`: pulls an OCI artifact.
pub(crate) async fn pull_artifact(call: Call) -> Result<Reply> {
    let reference = call.query.required("reference")?.to_owned();
    let media_type = call.query.required("type")?.to_owned();
    let header = call.header("x-registry-auth").unwrap_or_default();
    let credentials = image::auth_from_header(header)?;
    let pulled = call
        .host
        .pull_artifact(&reference, &media_type, credentials)
        .await?;
    reply::ok(&pulled)
}
