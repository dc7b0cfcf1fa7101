//! Builds the response to a client. Its body keeps the request counted as active until the last frame is
//! sent.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body_util::{Either, Full};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{Response, StatusCode, Version};
use tokio::time::Instant;

use crate::access_log::Record;
use crate::client::Client;
use crate::compress::{BodyError, Coding, Compressor};
use crate::endpoint::Lease;
use crate::forward::BackendResponse;
use crate::otlp::Span;
use crate::route::Route;
use crate::upstream::ActiveRequest;
use crate::{cors, headers};

/// nginx's status code for a client that disconnected before the response.
const CLIENT_CLOSED_REQUEST: u16 = 499;

/// One request, from its headers to the end of its response.
pub(crate) struct Exchange {
    pub(crate) client: Arc<Client>,
    pub(crate) start: Instant,
    route: Option<Arc<Route>>,
    pub(crate) span: Option<Box<Span>>,
    pub(crate) record: Option<Box<Record>>,
    /// Headers to add to the response.
    pub(crate) added_headers: Vec<(HeaderName, HeaderValue)>,
    pub(crate) coding: Option<Coding>,
    /// Whether the response is from another member, which has applied the header filters.
    pub(crate) has_failed_over: bool,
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
            record: None,
            added_headers: Vec::new(),
            coding: None,
            has_failed_over: false,
            status: None,
        }
    }

    pub(crate) fn set_route(&mut self, route: Arc<Route>) {
        route.shared.metrics.active.fetch_add(1, Ordering::Relaxed);
        self.route = Some(route);
    }

    /// Applies the route's filters to the response, and records its status.
    pub(crate) fn finish(&mut self, response: &mut Response<ResponseBody>) {
        let status = response.status();
        self.status = Some(status.as_u16());
        let Some(route) = &self.route else { return };
        route
            .shared
            .metrics
            .record(status.as_u16(), self.start.elapsed());
        if route.spec.filters.cors.is_some() {
            cors::clear(response.headers_mut());
        }
        for (name, value) in self.added_headers.drain(..) {
            response.headers_mut().append(name, value);
        }
        if !self.has_failed_over {
            route.filters.response.apply(response.headers_mut());
        }
        if route.spec.filters.compress {
            let coding = self.coding.filter(|_| !response.is_end_stream());
            let length = response.size_hint().exact();
            response.body_mut().compressor =
                Compressor::start(coding, status, response.headers_mut(), length);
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
        if let Some(mut record) = self.record.take() {
            record.status = self.status.unwrap_or(CLIENT_CLOSED_REQUEST);
            record.seconds = (now - self.start).as_micros() as f64 / 1e6;
            self.client.state.access_log.push(record);
        }
        let mut activity = self.client.activity.lock();
        activity.requests -= 1;
        activity.last_finished = Some(now);
    }
}

pub(crate) struct ResponseBody {
    content: Either<Incoming, Full<Bytes>>,
    compressor: Option<Box<Compressor>>,
    pub(crate) upstream: Option<(Lease, ActiveRequest)>,
    pub(crate) exchange: Option<Exchange>,
}

impl ResponseBody {
    fn streamed(body: Incoming, lease: Lease, active: ActiveRequest) -> Self {
        Self {
            content: Either::Left(body),
            compressor: None,
            upstream: Some((lease, active)),
            exchange: None,
        }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.get_mut();
        let content = Pin::new(&mut this.content);
        let polled = match &mut this.compressor {
            Some(compressor) => compressor.poll_frame(content, cx),
            None => content.poll_frame(cx),
        };
        if let Some(Exchange {
            record: Some(record),
            ..
        }) = &mut this.exchange
            && let Poll::Ready(Some(Ok(frame))) = &polled
        {
            record.bytes += frame.data_ref().map_or(0, |data| data.len() as u64);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.compressor.is_none() && self.content.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        if self.compressor.is_some() {
            SizeHint::default()
        } else {
            self.content.size_hint()
        }
    }
}

/// Converts an endpoint's response for the client.
pub(crate) fn relay(
    BackendResponse {
        response,
        lease,
        active,
    }: BackendResponse,
) -> Response<ResponseBody> {
    let mut response = response.map(|body| ResponseBody::streamed(body, lease, active));
    *response.version_mut() = Version::HTTP_11;
    let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
    let protocol = is_upgrade.then(|| response.headers().get(header::UPGRADE).cloned());
    headers::clean_response(response.headers_mut());
    if let Some(protocol) = protocol.flatten() {
        headers::set_upgrade(response.headers_mut(), protocol);
    }
    response
}

pub(crate) fn fixed(
    status: StatusCode,
    content_type: Option<HeaderValue>,
    body: String,
) -> Response<ResponseBody> {
    let content = Either::Right(Full::new(body.into()));
    let mut response = Response::new(ResponseBody {
        content,
        compressor: None,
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

/// An error response generated by the proxy. It never echoes the request.
pub(crate) fn proxy_error(status: StatusCode) -> Response<ResponseBody> {
    let reason = match status.as_u16() {
        403 => ": a NetworkPolicy refuses this client",
        404 => ": no route matches the host and path",
        500 => ": the route has no valid backend",
        502 => ": the service refused the connection or sent no valid response",
        503 => ": the service has no available replica",
        504 => ": the service did not respond in time",
        _ => "",
    };
    text(status, format!("{status}{reason}\n"))
}

pub(crate) fn rejection(status: StatusCode, reason: &str) -> Response<ResponseBody> {
    text(status, format!("{status}: {reason}\n"))
}
