//! Keeps one HTTP/2 connection to the first cluster member that accepts it, and fails over to the others.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http_body_util::Full;
use hyper::Request;
use hyper::client::conn::http2::{self, SendRequest};
use hyper::header::HeaderValue;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use orc_base::{Context as _, Error, Kind};
use parking_lot::{Mutex, MutexGuard};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;

use crate::pki::tls;
use crate::remote::request::ApiRequest;
use crate::remote::response::ApiResponse;
use crate::status::{Reason, Result, Status};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a connection attempt runs before the next member is tried in parallel.
const CONNECT_STAGGER: Duration = Duration::from_millis(250);
/// How long a member may be unresponsive before its connection is dropped.
const DEFAULT_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for response headers. A write waits for a quorum, and possibly for a leader election.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The API endpoint of a cluster member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub address: SocketAddr,
    /// The TLS server name to verify.
    pub name: ServerName<'static>,
}

/// The known members and the current connection.
pub(super) struct FailoverClient {
    tls: TlsConnector,
    /// The `Authorization` header, sent in addition to any client certificate.
    authorization: Option<HeaderValue>,
    /// In the order in which they are tried.
    members: Mutex<Vec<Member>>,
    idle_timeout: Mutex<Duration>,
    /// Locked while connecting, so that concurrent calls share one connection.
    active_connection: tokio::sync::Mutex<Option<Connection>>,
}

/// An open connection to one member.
#[derive(Clone)]
struct Connection {
    sender: SendRequest<Full<Bytes>>,
    member: Member,
    /// The idle timeout that it was opened with.
    idle_timeout: Duration,
}

impl std::fmt::Debug for FailoverClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connections")
            .field("members", &*self.members())
            .finish_non_exhaustive()
    }
}

impl FailoverClient {
    pub(crate) fn new(members: Vec<Member>, mut tls: ClientConfig) -> Self {
        tls.alpn_protocols = vec![b"h2".to_vec()];
        Self {
            tls: TlsConnector::from(Arc::new(tls)),
            authorization: None,
            members: Mutex::new(members),
            idle_timeout: Mutex::new(DEFAULT_IDLE_TIMEOUT),
            active_connection: tokio::sync::Mutex::new(None),
        }
    }

    /// Sends a bearer token with each request. Fails with `Invalid` if it is not a valid header value.
    pub(super) fn with_token(mut self, token: &str) -> orc_base::Result<Self> {
        let mut value = HeaderValue::from_bytes(format!("Bearer {token}").as_bytes())
            .map_err(|_| Error::invalid("the bearer token contains invalid characters"))?;
        value.set_sensitive(true);
        self.authorization = Some(value);
        Ok(self)
    }

    /// Keeps the current order if the set is unchanged, so that unresponsive members stay last.
    pub(super) fn set_members(&self, members: Vec<Member>) {
        let mut known = self.members();
        if known.len() != members.len() || !members.iter().all(|member| known.contains(member)) {
            *known = members;
        }
    }

    /// Takes effect on the next call, which opens a new connection.
    pub(super) fn set_idle_timeout(&self, idle_timeout: Duration) {
        *self.idle_timeout.lock() = idle_timeout;
    }

    fn members(&self) -> MutexGuard<'_, Vec<Member>> {
        self.members.lock()
    }

    /// Sends a request, and retries on another member if that cannot apply it twice.
    pub(super) async fn call(&self, request: &ApiRequest) -> Result<ApiResponse> {
        let tries = self.members().len() + 1;
        let mut last_error = Status::new(Reason::ServiceUnavailable, "no known cluster managers");
        for _ in 0..tries {
            let connection = self.active_connection().await?;
            match self.send(&connection, request).await {
                Ok(response) => return Ok(response),
                // The connection still uses the certificate from its handshake, which may have been replaced
                // since.
                Err(SendError::Rejected(status)) if status.reason() == Reason::Unauthorized => {
                    last_error = status;
                }
                Err(SendError::Rejected(status)) => return Err(status),
                Err(SendError::Unsent(status)) => last_error = status,
                Err(SendError::Indeterminate(status)) if request.is_retryable() => {
                    last_error = status;
                }
                Err(SendError::Indeterminate(status)) => {
                    self.drop_connection(&connection.member).await;
                    return Err(status);
                }
            }
            self.drop_connection(&connection.member).await;
        }
        Err(last_error)
    }

    async fn send(
        &self,
        connection: &Connection,
        call: &ApiRequest,
    ) -> std::result::Result<ApiResponse, SendError> {
        let mut request = Request::builder()
            .method(call.method.clone())
            .uri(format!(
                "https://{}{}",
                connection.member.address, call.path
            ))
            .header("accept", call.accept)
            .header("user-agent", concat!("orc/", env!("CARGO_PKG_VERSION")));
        if !call.content_type.is_empty() {
            request = request.header("content-type", call.content_type);
        }
        if let Some(authorization) = &self.authorization {
            request = request.header("authorization", authorization);
        }
        let request = request
            .body(Full::new(call.body.clone()))
            .map_err(|error| SendError::Rejected(Status::bad_request(error.to_string())))?;
        let address = connection.member.address;
        let mut sender = connection.sender.clone();
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, sender.try_send_request(request));
        match response.await {
            Ok(Ok(response)) => ApiResponse::from_http(response)
                .await
                .map_err(SendError::Rejected),
            Ok(Err(mut failed)) => {
                let error = failed.error();
                let reason = match std::error::Error::source(error) {
                    Some(cause) => format!("{error}: {cause}"),
                    None => error.to_string(),
                };
                Err(match failed.take_message() {
                    Some(_) => SendError::Unsent(Status::new(
                        Reason::ServiceUnavailable,
                        format!("send request to {address}: {reason}"),
                    )),
                    None => SendError::Indeterminate(indeterminate_status(
                        call,
                        &format!("send request to {address}: {reason}"),
                    )),
                })
            }
            Err(_) => {
                let reason = format!(
                    "{address} did not respond within {}s",
                    RESPONSE_TIMEOUT.as_secs()
                );
                Err(SendError::Indeterminate(indeterminate_status(
                    call, &reason,
                )))
            }
        }
    }

    /// Returns the current connection, or connects to the first member that accepts.
    async fn active_connection(&self) -> Result<Connection> {
        let idle_timeout = *self.idle_timeout.lock();
        let mut connection = self.active_connection.lock().await;
        let is_reusable = |connection: &&Connection| {
            connection.sender.is_ready() && connection.idle_timeout == idle_timeout
        };
        if let Some(connection) = connection.as_ref().filter(is_reusable) {
            return Ok(connection.clone());
        }
        let mut failures = Vec::new();
        let members = self.members().clone();
        let mut remaining = members.iter();
        let mut attempts = FuturesUnordered::new();
        loop {
            attempts.extend(
                remaining
                    .next()
                    .map(|member| self.connect(member, idle_timeout)),
            );
            if attempts.is_empty() {
                break;
            }
            tokio::select! {
                Some(connected) = attempts.next() => match connected {
                    Ok(connected) => return Ok(connection.insert(connected).clone()),
                    Err(error) => failures.push(error),
                },
                () = tokio::time::sleep(CONNECT_STAGGER), if remaining.len() > 0 => {}
            }
        }
        // A rejection is more informative than unreachable members.
        let denied = failures.iter().find(|error| error.kind() == Kind::Denied);
        match (denied, failures.is_empty()) {
            (Some(denied), _) => Err(denied.clone().into()),
            (None, true) => Err(Error::unavailable("no known cluster managers").into()),
            (None, false) => {
                let all = Error::all(failures).err();
                let all = all.map(|error| error.with_kind(Kind::Unavailable));
                Err(all
                    .unwrap_or_else(|| Error::unavailable("no response"))
                    .into())
            }
        }
    }

    async fn connect(
        &self,
        member: &Member,
        idle_timeout: Duration,
    ) -> orc_base::Result<Connection> {
        let context = || format!("connect to {}", member.address);
        let stream = tls::connect(
            &self.tls,
            member.address,
            member.name.clone(),
            CONNECT_TIMEOUT,
        )
        .await;
        let (sender, connection) = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(idle_timeout / 3)
            .keep_alive_timeout(idle_timeout * 2 / 3)
            .keep_alive_while_idle(true)
            .handshake(TokioIo::new(stream.context(context)?))
            .await
            .map_err(|error| Error::unavailable(error.to_string()))
            .context(context)?;
        let address = member.address;
        // Ends when the last sender is dropped.
        tokio::spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, %address, "connection to the API server closed");
            }
        });
        Ok(Connection {
            sender,
            member: member.clone(),
            idle_timeout,
        })
    }

    /// Makes the next call reconnect, trying another member first.
    async fn drop_connection(&self, member: &Member) {
        let mut connection = self.active_connection.lock().await;
        if connection
            .as_ref()
            .is_some_and(|connection| connection.member == *member)
        {
            *connection = None;
        }
        let mut members = self.members();
        if members.first() == Some(member) {
            members.rotate_left(1);
        }
    }
}

/// How a request failed, which determines whether it may be retried.
enum SendError {
    /// The server responded with an error.
    Rejected(Status),
    /// The request was never sent.
    Unsent(Status),
    /// The request may or may not have been applied.
    Indeterminate(Status),
}

fn indeterminate_status(request: &ApiRequest, reason: &str) -> Status {
    match request.is_retryable() {
        true => Status::new(Reason::ServiceUnavailable, reason),
        false => Status::new(
            Reason::Timeout,
            format!(
                "{reason}: the request may or may not have been applied; check before retrying"
            ),
        ),
    }
}
