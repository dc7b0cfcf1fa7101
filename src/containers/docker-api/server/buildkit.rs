//! Handlers for the routes that [`BuildKit`] serves.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::StreamExt;
use hyper::StatusCode;
use hyper::header::{CONNECTION, HeaderValue, UPGRADE};
use hyper_util::rt::TokioIo;
use orc_base::{Error, Result};
use orc_host::image::build::{BuildRequest, BuildSpec, ContextSource, DockerfileSource};
use serde_json::json;
use tokio::sync::Semaphore;

use crate::buildkit::{BuildKit, BuildProgress};
use crate::convert::progress;
use crate::server::build_query;
use crate::server::call::Call;
use crate::server::reply::{self, Reply, line};

const SESSION_HEADER: &str = "x-docker-expose-session-uuid";
const MAX_CONNECTIONS: usize = 2048;

/// Upgraded connections no longer count against the listener's limit.
static CONNECTIONS: Semaphore = Semaphore::const_new(MAX_CONNECTIONS);

fn buildkit(call: &Call) -> Result<Arc<dyn BuildKit>> {
    let missing = || Error::unsupported("this server does not support BuildKit's API");
    call.buildkit.clone().ok_or_else(missing)
}

/// `POST /grpc`
pub(crate) async fn control(call: Call) -> Result<Reply> {
    upgrade(call, None).await
}

/// `POST /session`
pub(crate) async fn session(call: Call) -> Result<Reply> {
    let id = call.header(SESSION_HEADER).map(String::from);
    let id = id.ok_or_else(|| Error::invalid("missing `X-Docker-Expose-Session-Uuid` header"))?;
    upgrade(call, Some(id)).await
}

async fn upgrade(mut call: Call, session: Option<String>) -> Result<Reply> {
    let buildkit = buildkit(&call)?;
    let upgrade = call.upgrade.take();
    let upgrade = upgrade.filter(|_| call.header("upgrade") == Some("h2c"));
    let upgrade = upgrade.ok_or_else(|| Error::invalid("expected the header `Upgrade: h2c`"))?;
    let permit = CONNECTIONS.try_acquire().map_err(|_| {
        Error::unavailable(format!(
            "too many BuildKit connections (limit {MAX_CONNECTIONS})"
        ))
    })?;
    let shared_key = call
        .header(crate::buildkit::SHARED_KEY_HEADER)
        .map(String::from);
    // dockerode sends an empty chunked body, which must not be taken for HTTP/2.
    call.skip_body().await?;
    tokio::spawn(async move {
        let _permit = permit;
        let Ok(connection) = upgrade.await else {
            return;
        };
        let connection = Box::new(TokioIo::new(connection));
        let result = match session {
            Some(id) => buildkit.serve_session(id, shared_key, connection).await,
            None => buildkit.serve_control(connection).await,
        };
        if let Err(error) = result {
            tracing::debug!(%error, "BuildKit connection ended");
        }
    });
    let mut reply = reply::empty(StatusCode::SWITCHING_PROTOCOLS);
    let headers = reply.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("h2c"));
    Ok(reply)
}

/// `POST /build?version=2`
pub(crate) fn build(call: Call, mut spec: BuildSpec) -> Result<Reply> {
    let buildkit = buildkit(&call)?;
    let outputs = build_query::json(&call.query, "outputs")?;
    let session = call.query.get("session").map(String::from);
    match call.query.get("remote") {
        Some("client-session") => {
            spec.context = ContextSource::Session("context".into());
            spec.dockerfile = DockerfileSource::Session {
                directory: "dockerfile".into(),
                path: call.query.get("dockerfile").unwrap_or("Dockerfile").into(),
            };
        }
        Some("upload-request") => {
            return Err(Error::unsupported(
                "`remote=upload-request` is not supported: send the context as the request body",
            ));
        }
        _ => {}
    }
    let archive = (spec.context == ContextSource::Archive).then(|| call.into_stream());
    let request = BuildRequest {
        spec,
        archive,
        session: None,
    };
    let reports = buildkit.build(request, session.as_deref(), outputs)?;
    let lines = reports.map(|report| match report {
        Ok(BuildProgress::Trace(status)) => {
            let trace = json!({"id": "moby.buildkit.trace", "aux": STANDARD.encode(status)});
            line(&trace, b"\r\n")
        }
        Ok(BuildProgress::Image(id)) => {
            line(&json!({"id": "moby.image.id", "aux": {"ID": id}}), b"\r\n")
        }
        Err(error) => line(
            &progress::strip_extensions(progress::failure(&error)),
            b"\r\n",
        ),
    });
    Ok(reply::stream("application/json", Box::pin(lines)))
}

/// `POST /build/cancel`
pub(crate) async fn cancel(_call: Call) -> Result<Reply> {
    Err(Error::unsupported(
        "cancelling a build by its ID is not supported: close the connection of the build instead",
    ))
}
