//! Handlers for image builds: Docker's classic `POST /build`, and orc's native endpoint, which accepts a full
//! build spec.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, future, stream};
use orc_base::{Error, Result};
use orc_host::image::build::{BuildEvent, BuildRequest, BuildSpec, ContextSource};
use orc_host::stream::Stream;

use crate::convert::build_log::BuildLog;
use crate::convert::{build, path};
use crate::server::call::Call;
use crate::server::reply::{self, Reply, line};
use crate::server::{build_query, buildkit};
use crate::wire::build::BUILD;

/// `POST /build`
pub(crate) async fn classic(call: Call) -> Result<Reply> {
    let mut spec = build_query::from_query(&call.query)?;
    spec.credentials =
        build::parse_registry_config(call.header("x-registry-config").unwrap_or_default())?;
    if call.query.get("version") == Some("2") {
        return buildkit::build(call, spec);
    }
    // Unlike BuildKit, the classic builder keeps `.git` when the context is a Git repository.
    if let ContextSource::Remote(_) = spec.context {
        let keep = spec.args.entry("BUILDKIT_CONTEXT_KEEP_GIT_DIR".into());
        keep.or_insert_with(|| "1".into());
    }
    let mut log = BuildLog::new(spec.tags.clone(), call.query.flag("q"));
    let host = call.host.clone();
    let archive = match spec.context {
        ContextSource::Archive => Some(call.into_stream()),
        _ => None,
    };
    let mut events = host
        .build_image(BuildRequest {
            spec,
            archive,
            session: None,
        })
        .await?;
    // An invalid Dockerfile is reported by HTTP status rather than in the stream.
    let first = match events.next().await {
        Some(Err(error)) if build::is_client_error(&error) => return Err(error),
        first => first,
    };
    let events = stream::iter(first).chain(events);
    let lines = events.flat_map(move |event| {
        let messages = match event {
            Ok(event) => log.lines(event),
            Err(error) => vec![log.failure(&error)],
        };
        stream::iter(messages.into_iter().map(|message| line(&message, b"\r\n")))
    });
    Ok(reply::stream("application/json", Box::pin(lines)))
}

/// `POST /orc/build`
pub(crate) async fn native(call: Call) -> Result<Reply> {
    let media_type = call.header("content-type").unwrap_or_default();
    if media_type != BUILD {
        return Err(Error::invalid(format!(
            "unsupported `Content-Type` {media_type}: expected {BUILD}"
        )));
    }
    let host = call.host.clone();
    let session = match call.query.get("session") {
        Some(name) => Some(call.storage()?.build_session(&name.parse()?)?),
        None => None,
    };
    let explain = call.query.flag("explain");
    let (first, rest) = split_line(call, "build spec").await?;
    let spec: BuildSpec = path::decode(&first)?;
    let archive = match uses_archive(&spec) {
        true => Some(rest),
        false => None,
    };
    let events = host
        .build_image(BuildRequest {
            spec,
            archive,
            session,
        })
        .await?;
    // Clients up to 0.4.0 fail on an event that they do not know.
    let events = events.try_filter(move |event| {
        future::ready(explain || !matches!(event, BuildEvent::CacheMiss { .. }))
    });
    Ok(reply::stream("application/json", lines(events.boxed())))
}

fn uses_archive(spec: &BuildSpec) -> bool {
    let all = std::iter::once(&spec.context).chain(spec.contexts.values());
    all.into_iter()
        .any(|context| *context == ContextSource::Archive)
}

fn lines(events: Stream<BuildEvent>) -> Stream<Bytes> {
    Box::pin(events.map(|event| line(&build::event_to_wire(event), b"\n")))
}

/// Returns the first line of the body, and a stream of the rest.
pub(super) async fn split_line(call: Call, what: &str) -> Result<(Vec<u8>, Stream<Bytes>)> {
    let (route, limit) = (call.route, call.route.max_bytes());
    let (mut line, mut body) = (Vec::new(), call.into_stream());
    while let Some(chunk) = body.next().await {
        let chunk = chunk?;
        let end = chunk.iter().position(|byte| *byte == b'\n');
        line.extend_from_slice(&chunk[..end.unwrap_or(chunk.len())]);
        if line.len() > limit {
            return Err(Error::exhausted(format!(
                "the {what} line exceeds {limit} bytes"
            )));
        }
        if let Some(end) = end {
            route.check_items(&line)?;
            let rest = chunk.slice(end + 1..);
            let rest = stream::iter((!rest.is_empty()).then_some(Ok(rest)));
            return Ok((line, Box::pin(rest.chain(body))));
        }
    }
    Err(Error::invalid(format!(
        "truncated request body: expected a newline after the {what}"
    )))
}
