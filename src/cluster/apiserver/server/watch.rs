//! Watches over HTTP: one JSON event per line, until the client disconnects, times out or loses access.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt};
use http_body_util::{BodyExt, StreamBody};
use hyper::Response;
use hyper::body::Frame;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use orc_base::id::random_bytes;
use orc_base::metrics::GaugeGuard;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::metrics;
use crate::server::response::Reply;
use crate::server::state::{Call, State};
use crate::server::{batching, options, verbs};
use orc_kube::kind::ObjectKind;
use orc_kube::{Objects as _, Scope, Watch, WatchEvent};
use orc_kube::{Reason, Result, Status};

/// Without `timeoutSeconds`, a watch lasts between one and two times this long, so that clients do not all
/// reconnect at once.
const MIN_DEFAULT_TIMEOUT: Duration = Duration::from_secs(1800);
const REAUTHORIZE_INTERVAL: Duration = Duration::from_secs(20);
/// Events that are ready share a frame, until it has this size.
const FRAME_BYTES: usize = 64 << 10;

/// Starts a watch. Fails with 429 if too many are open.
pub(super) async fn handle(
    state: &Arc<State>,
    call: Call,
    kind: &'static ObjectKind,
) -> Result<Reply> {
    let permit = state.watch_permit()?;
    let options = options::watch(kind, &call.query)?;
    let scope = Scope::namespaced(kind, &call.resource.namespace);
    let timeout = match call.query.number("timeoutSeconds")? {
        Some(seconds) if seconds > 0 => Duration::from_secs(seconds.min(86_400)),
        _ => {
            let jitter = u16::from_be_bytes(random_bytes());
            MIN_DEFAULT_TIMEOUT + MIN_DEFAULT_TIMEOUT * u32::from(jitter) / u32::from(u16::MAX)
        }
    };
    let watch = state.objects().watch(&scope, &options).await?;
    let stream = WatchStream {
        state: state.clone(),
        call,
        kind,
        watch,
        deadline: Instant::now() + timeout,
        reauthorize_at: Instant::now() + REAUTHORIZE_INTERVAL,
        is_finished: false,
        has_backlog: false,
        _permit: permit,
        _gauge: metrics::watch(kind.plural),
    };
    let lines = futures_util::stream::unfold(stream, |mut stream| async move {
        let line = stream.next().await?;
        Some((Ok(Frame::data(line)), stream))
    });
    let mut reply = Response::new(StreamBody::new(lines).boxed_unsync());
    let json = HeaderValue::from_static("application/json");
    reply.headers_mut().insert(CONTENT_TYPE, json);
    Ok(reply)
}

struct WatchStream {
    state: Arc<State>,
    call: Call,
    kind: &'static ObjectKind,
    watch: Watch,
    deadline: Instant,
    reauthorize_at: Instant,
    is_finished: bool,
    /// Whether the last frame was full.
    has_backlog: bool,
    /// Counts against the watch limit until dropped.
    _permit: OwnedSemaphorePermit,
    _gauge: GaugeGuard,
}

impl WatchStream {
    /// The next lines, or `None` when the watch has ended.
    async fn next(&mut self) -> Option<Bytes> {
        if self.is_finished {
            return None;
        }
        loop {
            let event = tokio::select! {
                event = self.watch.next() => event?,
                () = tokio::time::sleep_until(self.deadline) => return None,
                () = self.state.stopped() => return None,
                () = tokio::time::sleep_until(self.reauthorize_at) => {
                    self.reauthorize_at = Instant::now() + REAUTHORIZE_INTERVAL;
                    match self.state.is_still_allowed(&self.call).await {
                        true => continue,
                        false => Err(Status::new(Reason::Unauthorized, "Unauthorized")),
                    }
                }
            };
            if !self.has_backlog && batching::can_wait(&self.call.user, &self.call.attributes) {
                batching::delay_events(&self.state).await;
            }
            return Some(self.frame(event));
        }
    }

    /// The lines of `first` and of the events that are ready after it.
    fn frame(&mut self, first: Result<WatchEvent>) -> Bytes {
        let mut frame = Vec::new();
        self.write_line(&mut frame, first);
        while !self.is_finished && frame.len() < FRAME_BYTES {
            match self.watch.next().now_or_never() {
                Some(Some(event)) => self.write_line(&mut frame, event),
                Some(None) => self.is_finished = true,
                None => break,
            }
        }
        self.has_backlog = frame.len() >= FRAME_BYTES;
        frame.into()
    }

    fn write_line(&mut self, frame: &mut Vec<u8>, event: Result<WatchEvent>) {
        self.is_finished = event.is_err();
        let (name, object) = match event {
            Ok(event) => (
                event.name(),
                verbs::serialize(&self.call, self.kind, event.object()),
            ),
            Err(status) => ("ERROR", status.to_json().to_string().into()),
        };
        for part in [
            b"{\"type\":\"",
            name.as_bytes(),
            b"\",\"object\":",
            &object,
            b"}\n",
        ] {
            frame.extend_from_slice(part);
        }
    }
}
