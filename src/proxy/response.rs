//! The response to a client, whose body keeps the request counted as active until it ends.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body_util::{Either, Full};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::header::{self, HeaderValue};
use hyper::{Response, StatusCode};
use tokio::time::Instant;

use crate::client::Client;
use crate::endpoint::Lease;
use crate::otlp::Span;
use crate::route::Route;
use crate::upstream::Active;

/// nginx's code for a client that left before the response.
const CLIENT_CLOSED_REQUEST: u16 = 499;

/// One request, from its headers to the end of its response.
pub(crate) struct Exchange {
    pub(crate) client: Arc<Client>,
    pub(crate) start: Instant,
    route: Option<Arc<Route>>,
    pub(crate) span: Option<Box<Span>>,
    status: Option<u16>,
}

impl Exchange {
    pub(crate) fn new(client: Arc<Client>) -> Self {
        client.activity.lock().requests += 1;
        Self {
            client,
            start: Instant::now(),
            route: None,
            span: None,
            status: None,
        }
    }

    pub(crate) fn set_route(&mut self, route: Arc<Route>) {
        route.shared.metrics.active.fetch_add(1, Ordering::Relaxed);
        self.route = Some(route);
    }

    pub(crate) fn route(&self) -> Option<&Route> {
        self.route.as_deref()
    }

    pub(crate) fn set_status(&mut self, status: StatusCode) {
        self.status = Some(status.as_u16());
        if let Some(route) = &self.route {
            route
                .shared
                .metrics
                .record(status.as_u16(), self.start.elapsed());
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        let now = Instant::now();
        if let Some(route) = &self.route {
            if self.status.is_none() {
                route
                    .shared
                    .metrics
                    .record(CLIENT_CLOSED_REQUEST, now - self.start);
            }
            route.shared.metrics.active.fetch_sub(1, Ordering::Relaxed);
        }
        if let Some(mut span) = self.span.take() {
            (span.status, span.duration) = (self.status, now - self.start);
            self.client.state.spans.push(span);
        }
        let mut activity = self.client.activity.lock();
        activity.requests -= 1;
        activity.last_finished = Some(now);
    }
}

pub(crate) struct ResponseBody {
    content: Either<Incoming, Full<Bytes>>,
    pub(crate) upstream: Option<(Lease, Active)>,
    pub(crate) exchange: Option<Exchange>,
}

impl ResponseBody {
    pub(crate) fn streamed(body: Incoming, lease: Lease, active: Active) -> Self {
        Self {
            content: Either::Left(body),
            upstream: Some((lease, active)),
            exchange: None,
        }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        Pin::new(&mut self.content).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.content.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.content.size_hint()
    }
}

pub(crate) fn fixed(
    status: StatusCode,
    content_type: Option<HeaderValue>,
    body: String,
) -> Response<ResponseBody> {
    let content = Either::Right(Full::new(body.into()));
    let mut response = Response::new(ResponseBody {
        content,
        upstream: None,
        exchange: None,
    });
    *response.status_mut() = status;
    response
        .headers_mut()
        .extend(content_type.map(|value| (header::CONTENT_TYPE, value)));
    response
}

pub(crate) fn text(status: StatusCode, body: String) -> Response<ResponseBody> {
    fixed(
        status,
        Some(HeaderValue::from_static("text/plain; charset=utf-8")),
        body,
    )
}

/// The proxy's own response. It never quotes the request.
pub(crate) fn own(status: StatusCode) -> Response<ResponseBody> {
    let reason = match status.as_u16() {
        403 => ": the calling service is not in the route's allow list",
        404 => ": no route matches the host and path",
        500 => ": the route has no valid backend",
        502 => ": the service refused the connection or sent no valid response",
        503 => ": the service has no available replica",
        504 => ": the service did not respond in time",
        _ => "",
    };
    text(status, format!("{status}{reason}\n"))
}
