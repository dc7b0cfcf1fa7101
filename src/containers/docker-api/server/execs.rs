//! Handlers for `docker exec`.

use std::time::Duration;

use futures_util::StreamExt;
use hyper::StatusCode;
use orc_base::{Error, Kind, Result};
use orc_host::stream::{Attached, Bytes, Chunk, Output, Stream};
use orc_notation::flags::detach::DetachKeys;

use crate::convert::exec;
use crate::server::call::Call;
use crate::server::containers;
use crate::server::hijack;
use crate::server::output;
use crate::server::reply::{self, Reply};
use crate::stream::{CHECKED, EMPTY, KEEP_ALIVE};
use crate::wire::exec as wire;

const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// `POST /containers/{}/exec`
pub(crate) async fn create(mut call: Call) -> Result<Reply> {
    let body: wire::CreateBody = call.json().await?;
    let spec = exec::spec(&body)?;
    let id = call.host.create_exec(&call.name, &spec).await?;
    call.resolver.record_exec(&call.host, &id, &call.name);
    reply::json(StatusCode::CREATED, &wire::CreateReply { id })
}

/// `POST /exec/{}/start`
pub(crate) async fn start(mut call: Call) -> Result<Reply> {
    let body: wire::StartBody = call.json_or_default().await?;
    if let Some(size) = body.console_size.and_then(exec::size) {
        // If this fails, the start fails too, with the better error.
        let _ = call.host.resize_exec(&call.name, size).await;
    }
    let attached = match call.host.start_exec(&call.name, body.detach).await {
        Err(error) if !body.detach && !call.is_extended() => report_restart(&call, error).await?,
        started => started?,
    };
    if body.detach {
        return Ok(reply::empty(StatusCode::OK));
    }
    let stdio = if call.is_extended() {
        let mut stdio = output::own_exec_stdio(attached, call.query.flag(CHECKED));
        if stdio.is_checked && call.query.flag(KEEP_ALIVE) {
            stdio.output = keep_alive(stdio.output);
        }
        stdio
    } else {
        let spec = call
            .host
            .inspect_exec(&call.name)
            .await
            .ok()
            .map(|exec| exec.spec);
        let keys = DetachKeys::parse_or_default(
            spec.as_ref().and_then(|spec| spec.detach_keys.as_deref()),
        )?;
        // Without frames, Docker sends only stdout.
        let outputs = output::OutputStreams {
            stdout: spec.is_none_or(|spec| spec.stdout),
            stderr: !body.tty,
        };
        output::exec_stdio(attached, outputs, !body.tty).for_docker_client(keys)
    };
    Ok(hijack::reply(call.upgrade, call.body, stdio))
}

/// Over TCP, as between nodes, a client that has gone looks like one that has closed stdin, until a write fails. A
/// debug session must end with its client.
fn keep_alive(frames: Stream<Bytes>) -> Stream<Bytes> {
    Box::pin(futures_util::stream::unfold(
        frames,
        |mut frames| async move {
            let next = tokio::time::timeout(KEEP_ALIVE_INTERVAL, frames.next()).await;
            let frame = next.unwrap_or(Some(Ok(Bytes::from_static(&EMPTY))))?;
            Some((frame, frames))
        },
    ))
}

/// Docker takes over the connection before it finds that an exec has been started already, so that error is
/// output. Tilt starts each exec twice, and relies on it.
async fn report_restart(call: &Call, error: Error) -> Result<Attached> {
    let exec = call.host.inspect_exec(&call.name).await;
    let was_started = exec.is_ok_and(|exec| exec.running || exec.exit_code.is_some());
    if error.kind() != Kind::Conflict || !was_started {
        return Err(error);
    }
    let chunk = Chunk {
        output: Output::Stdout,
        bytes: format!("{error}\r\n").into(),
    };
    Ok(Attached {
        input: None,
        output: Box::pin(futures_util::stream::iter([Ok(chunk)])),
        terminal: false,
    })
}

/// `GET /exec/{}/json`
pub(crate) async fn inspect(call: Call) -> Result<Reply> {
    let mut found = call.host.inspect_exec(&call.name).await?;
    if found.exit_code.is_some() {
        call.resolver.forget_debug_session(&call.name);
    }
    if found.spec.user.is_none() && !call.is_extended() {
        let container = call.host.inspect_container(&found.container).await?;
        found.spec.user = container.spec.user.or(Some(container.details.user));
    }
    reply::ok(&exec::to_wire(&found, call.is_extended()))
}

/// `POST /exec/{}/resize`
pub(crate) async fn resize(call: Call) -> Result<Reply> {
    let size = containers::terminal_size(&call)?;
    call.host.resize_exec(&call.name, size).await?;
    Ok(reply::empty(StatusCode::OK))
}
