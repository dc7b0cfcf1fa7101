//! One attempt: sends a request to one endpoint, and waits for the response's headers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::body::{Body, Incoming};
use hyper::header::{self, HeaderValue};
use hyper::http::uri::{Authority, PathAndQuery, Scheme};
use hyper::{HeaderMap, Method, Request, Response, StatusCode, Uri, Version};
use tokio::time::{Instant, sleep_until};

use crate::endpoint::Lease;
use crate::headers;
use crate::http1::Http1State;
use crate::pool::{Connection, SendError};
use crate::replay::{Reader, ReplayBody};

/// The time from the last byte of the request to the response headers, if the policy sets no timeout.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// A request as it is sent to the backend.
pub(crate) struct OutboundRequest {
    /// The source address that network policies are evaluated for. `None` is the proxy itself.
    pub(crate) source_ip: Option<std::net::IpAddr>,
    pub(crate) method: Method,
    pub(crate) target: PathAndQuery,
    pub(crate) headers: HeaderMap,
    pub(crate) body: ReplayBody,
    pub(crate) is_grpc: bool,
    /// The protocol to switch to.
    pub(crate) upgrade: Option<HeaderValue>,
    /// The client connection to relay early hints to.
    pub(crate) hints: Option<Arc<Http1State>>,
    /// The target and headers before the route's filters, if the request may fail over.
    pub(crate) original: Option<Box<(PathAndQuery, HeaderMap)>>,
    /// Whether an endpoint may have processed it.
    pub(crate) was_sent: AtomicBool,
}

#[derive(Clone, Copy)]
pub(crate) enum ResponseTimeout {
    /// A deadline, and the time that each part of the request's body leaves at least.
    Until(Instant, Duration),
    /// [`RESPONSE_TIMEOUT`].
    Default,
    None,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    /// No connection could be opened.
    Unreachable,
    Send(SendError),
    Timeout,
    /// The client is at fault, and gets this status.
    Client(StatusCode),
}

impl OutboundRequest {
    fn request(&self, lease: &Lease, h2: bool) -> Option<Request<Reader>> {
        let mut request = Request::new(self.body.reader());
        let has_unknown_length = request.body().size_hint().exact().is_none();
        *request.method_mut() = self.method.clone();
        let mut headers = self.headers.clone();
        if !headers.contains_key(header::HOST) {
            headers.insert(
                header::HOST,
                lease.endpoint.address.to_string().parse().ok()?,
            );
        }
        if h2 {
            let authority = Authority::try_from(headers.remove(header::HOST)?.as_bytes()).ok()?;
            let scheme = if lease.endpoint.tls.is_some() {
                Scheme::HTTPS
            } else {
                Scheme::HTTP
            };
            let uri = Uri::builder().scheme(scheme).authority(authority);
            *request.uri_mut() = uri.path_and_query(self.target.clone()).build().ok()?;
            *request.version_mut() = Version::HTTP_2;
        } else {
            *request.uri_mut() = self.target.clone().into();
            if let Some(signals) = self.hints.clone() {
                signals.relay_hints(&mut request);
            }
            if let Some(protocol) = &self.upgrade {
                headers::set_upgrade(&mut headers, protocol.clone());
            } else if headers.contains_key(header::TE) {
                headers.insert(header::CONNECTION, HeaderValue::from_static("te"));
            }
            // Without the header, hyper drops such a body from a GET.
            if has_unknown_length {
                headers.insert(
                    header::TRANSFER_ENCODING,
                    HeaderValue::from_static("chunked"),
                );
            }
        }
        *request.headers_mut() = headers;
        Some(request)
    }

    /// On success, the connection is stored in `lease`.
    pub(crate) async fn send(
        &self,
        lease: &mut Lease,
        mut connection: Connection,
        timeout: ResponseTimeout,
    ) -> Result<Response<Incoming>, Failure> {
        let request = self.request(lease, matches!(connection, Connection::Http2(_)));
        let request = request.ok_or(Failure::Client(StatusCode::BAD_REQUEST))?;
        let result = tokio::select! {
            biased;
            result = connection.send(request) => result,
            failure = self.wait_for_timeout(timeout) => return Err(failure),
        };
        if !matches!(result, Err(SendError::NotSent)) {
            self.was_sent.store(true, Ordering::Relaxed);
        }
        match result {
            Ok(response) if response.status() == StatusCode::SWITCHING_PROTOCOLS => {
                match self.upgrade {
                    Some(_) => Ok(response),
                    None => Err(Failure::Send(SendError::Malformed)),
                }
            }
            Ok(response) => {
                lease.connection = Some(connection);
                Ok(response)
            }
            Err(_) if self.body.is_too_large() => {
                Err(Failure::Client(StatusCode::PAYLOAD_TOO_LARGE))
            }
            Err(_) if self.body.has_failed() => Err(Failure::Client(StatusCode::BAD_REQUEST)),
            Err(error) => {
                lease.endpoint.pool.discard(&connection);
                Err(Failure::Send(error))
            }
        }
    }

    async fn wait_for_timeout(&self, timeout: ResponseTimeout) -> Failure {
        let (mut deadline, time, status) = match timeout {
            ResponseTimeout::Until(deadline, time) => (deadline, time, StatusCode::GATEWAY_TIMEOUT),
            ResponseTimeout::Default => (
                Instant::now() + RESPONSE_TIMEOUT,
                RESPONSE_TIMEOUT,
                StatusCode::REQUEST_TIMEOUT,
            ),
            ResponseTimeout::None => return std::future::pending().await,
        };
        loop {
            sleep_until(deadline).await;
            match self.body.last_read().and_then(|at| at.checked_add(time)) {
                Some(later) if later > deadline => deadline = later,
                // A slow upload must not count against the endpoint. A gRPC stream is open by design.
                _ if self.body.is_waiting_for_client() && !self.is_grpc => {
                    return Failure::Client(status);
                }
                _ => return Failure::Timeout,
            }
        }
    }
}
