//! The connection pool of a client. A few idle connections are kept, because connecting costs more than a
//! request.
//!
//! The daemon may have closed an idle connection. hyper returns a request that was not sent, and it is
//! retried on another connection. A request that was sent is never retried.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::try_join_all;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use orc_base::{Context, Error, Kind, Result, os};
use orc_host::container::sandbox::Connection;
use parking_lot::Mutex;

use crate::body::Body;

/// About as many as `up` uses: each streaming response takes one for good.
const MAX_IDLE: usize = 12;
/// Well below the daemon's timeout, so that it does not close a connection while a request is on its way.
const MAX_IDLE_TIME: Duration = Duration::from_secs(20);
/// Size limit of a buffered response.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Opens connections to one daemon. `Display` shows the daemon's address.
#[async_trait]
pub trait Dial: fmt::Display + Send + Sync {
    /// Opens a connection. Fails with `Unavailable` if no daemon responds, or `Denied` without permission.
    async fn dial(&self) -> Result<Box<dyn Connection>>;

    /// Whether the daemon may be on another host than the user.
    fn is_remote(&self) -> bool {
        false
    }

    /// What messages call the server.
    fn server(&self) -> &'static str {
        "the orc daemon"
    }

    /// See [`orc_host::swarm::Membership::forward`].
    async fn forward(&self, address: SocketAddr) -> Result<SocketAddr> {
        Ok(address)
    }
}

/// The Unix socket of a local daemon.
pub(crate) struct Socket(pub(crate) PathBuf);

#[async_trait]
impl Dial for Socket {
    async fn dial(&self) -> Result<Box<dyn Connection>> {
        let stream = os::connect(&self.0).await.map_err(|error| {
            let kind = match error.kind() {
                std::io::ErrorKind::PermissionDenied => Kind::Denied,
                _ => Kind::Unavailable,
            };
            Error::from(error).with_kind(kind)
        });
        let stream = stream.context(|| format!("connect to the orc daemon at {self}"))?;
        Ok(Box::new(stream))
    }
}

impl fmt::Display for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.display().fmt(f)
    }
}

/// A pool of connections to one daemon.
pub(crate) struct ConnectionPool {
    pub(crate) daemon: Box<dyn Dial>,
    idle: Mutex<Vec<(SendRequest<Body>, Instant)>>,
}

impl ConnectionPool {
    pub(crate) fn new(daemon: Box<dyn Dial>) -> Self {
        Self {
            daemon,
            idle: Mutex::default(),
        }
    }

    /// Opens as many connections as the pool holds, all at once.
    pub(crate) async fn fill(&self) -> Result<()> {
        let add = |_| async {
            let mut sender = self.connect().await?;
            let ready = sender.ready().await;
            ready.map_err(|error| self.send_error(&error))?;
            self.put_idle(sender);
            Ok(())
        };
        try_join_all((0..MAX_IDLE).map(add)).await.map(drop)
    }

    /// Sends a request and buffers the response.
    pub(crate) async fn exchange(&self, request: Request<Body>) -> Result<Response<Bytes>> {
        let (response, sender) = self.send(request).await?;
        let (parts, body) = response.into_parts();
        let body = read_body(body).await?;
        self.put_idle(sender);
        Ok(Response::from_parts(parts, body))
    }

    /// Sends a request with a streaming response. The connection is not reused.
    pub(crate) async fn open(&self, request: Request<Body>) -> Result<Response<Incoming>> {
        self.send(request).await.map(|(response, _)| response)
    }

    async fn send(
        &self,
        request: Request<Body>,
    ) -> Result<(Response<Incoming>, SendRequest<Body>)> {
        let mut request = request;
        while let Some(mut sender) = self.take_idle() {
            match sender.try_send_request(request).await {
                Ok(response) => return Ok((response, sender)),
                Err(mut error) => match error.take_message() {
                    Some(unsent) => request = unsent,
                    None => return Err(self.send_error(&error.into_error())),
                },
            }
        }
        let mut sender = self.connect().await?;
        let response = sender
            .send_request(request)
            .await
            .map_err(|error| self.send_error(&error))?;
        Ok((response, sender))
    }

    async fn connect(&self) -> Result<SendRequest<Body>> {
        let stream = self.daemon.dial().await?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|error| self.send_error(&error))?;
        tokio::spawn(async move {
            if let Err(error) = connection.with_upgrades().await {
                tracing::debug!(%error, "connection to the daemon failed");
            }
        });
        Ok(sender)
    }

    fn take_idle(&self) -> Option<SendRequest<Body>> {
        let mut idle = self.idle.lock();
        idle.retain(|(sender, since)| !sender.is_closed() && since.elapsed() < MAX_IDLE_TIME);
        let ready = idle.iter().rposition(|(sender, _)| sender.is_ready())?;
        Some(idle.swap_remove(ready).0)
    }

    fn put_idle(&self, sender: SendRequest<Body>) {
        let mut idle = self.idle.lock();
        if idle.len() < MAX_IDLE && !sender.is_closed() {
            idle.push((sender, Instant::now()));
        }
    }

    /// Converts a hyper error. If the request's body stream caused it, returns that stream's error.
    fn send_error(&self, error: &hyper::Error) -> Error {
        let body_error =
            std::error::Error::source(error).and_then(|source| source.downcast_ref::<Error>());
        match body_error {
            Some(error) => error.clone(),
            None => Error::unavailable(error.to_string()).within(format!(
                "send request to {} at {}",
                self.daemon.server(),
                self.daemon
            )),
        }
    }
}

/// Reads a body of at most [`MAX_RESPONSE_BYTES`].
pub(crate) async fn read_body(body: Incoming) -> Result<Bytes> {
    let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
    body.map(|body| body.to_bytes())
        .map_err(|error| Error::unavailable(error.to_string()))
        .context(|| "read the daemon's response")
}
