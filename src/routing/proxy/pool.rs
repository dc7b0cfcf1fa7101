//! The connection pool for one endpoint. Each worker has its own shard, so that a request stays on its
//! thread.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::backend_tls::Connector;
use crate::replay::Reader;
use crate::workers::{self, MAX_WORKERS};

/// For requests and for responses.
pub(crate) const MAX_HEADER_BYTES: usize = 64 << 10;
/// For each direction of an HTTP/1.1 connection to an endpoint, and for each HTTP/2 stream.
pub(crate) const MAX_BUFFER_BYTES: usize = 128 << 10;
/// Per HTTP/2 connection, from a client or to an endpoint. RFC 9113 recommends that servers allow at least
/// this many.
pub(crate) const MAX_STREAMS: u32 = 100;
pub(crate) const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// Per endpoint and worker.
const MAX_IDLE_CONNECTIONS: usize = 128;
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

pub(crate) enum Connection {
    Http1(http1::SendRequest<Reader>),
    /// Each request in progress holds one reference.
    Http2(Arc<http2::SendRequest<Reader>>),
}

impl Connection {
    pub(crate) async fn send(
        &mut self,
        request: Request<Reader>,
    ) -> Result<Response<Incoming>, SendError> {
        let result = match self {
            Self::Http1(sender) => sender.try_send_request(request).await,
            Self::Http2(sender) => {
                http2::SendRequest::clone(sender)
                    .try_send_request(request)
                    .await
            }
        };
        result.map_err(|error| classify(&error))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SendError {
    /// The endpoint has certainly not processed the request.
    NotSent,
    /// The connection or stream ended without a response.
    Closed,
    /// The response is malformed or its headers are too large.
    Malformed,
}

fn classify(error: &TrySendError<Request<Reader>>) -> SendError {
    let cause = std::error::Error::source(error.error());
    // RFC 9113, section 8.7.
    let was_refused = cause
        .and_then(|cause| cause.downcast_ref::<h2::Error>())
        .is_some_and(|error| {
            let is_shutdown = error.is_go_away() && error.reason() == Some(h2::Reason::NO_ERROR);
            error.is_remote() && (is_shutdown || error.reason() == Some(h2::Reason::REFUSED_STREAM))
        });
    if was_refused || error.message().is_some() {
        SendError::NotSent
    } else if error.error().is_parse() {
        SendError::Malformed
    } else {
        SendError::Closed
    }
}

#[derive(Default)]
pub(crate) struct Pool([Shard; MAX_WORKERS]);

/// Aligned so that workers share no cache line.
#[derive(Default)]
#[repr(align(64))]
struct Shard {
    /// Each connection with the time of its last use, oldest first.
    idle: Mutex<VecDeque<(http1::SendRequest<Reader>, Instant)>>,
    multiplexed: Mutex<Vec<(Arc<http2::SendRequest<Reader>>, Instant)>>,
    /// Keeps a burst of requests from opening an HTTP/2 connection each.
    connecting: tokio::sync::Mutex<()>,
}

impl Pool {
    fn shard(&self) -> &Shard {
        &self.0[workers::current()]
    }

    /// Takes an open connection. An HTTP/1.1 connection must have been idle for less than `max_idle`.
    pub(crate) fn take(&self, h2: bool, max_idle: Duration, now: Instant) -> Option<Connection> {
        if h2 {
            let mut open = self.shard().multiplexed.lock();
            let (sender, used) = open.iter_mut().find(|(sender, _)| {
                !sender.is_closed() && Arc::strong_count(sender) <= MAX_STREAMS as usize
            })?;
            *used = now;
            return Some(Connection::Http2(sender.clone()));
        }
        let mut idle = self.shard().idle.lock();
        let (sender, used) =
            std::iter::from_fn(|| idle.pop_back()).find(|(sender, _)| sender.is_ready())?;
        (now - used < max_idle).then_some(Connection::Http1(sender))
    }

    pub(crate) fn put(&self, sender: http1::SendRequest<Reader>) {
        let mut idle = self.shard().idle.lock();
        if idle.len() == MAX_IDLE_CONNECTIONS {
            idle.pop_front();
        }
        idle.push_back((sender, Instant::now()));
    }

    /// Stops reusing a connection on which a request failed. Its other streams continue.
    pub(crate) fn discard(&self, connection: &Connection) {
        if let Connection::Http2(failed) = connection {
            self.shard()
                .multiplexed
                .lock()
                .retain(|(sender, _)| !Arc::ptr_eq(sender, failed));
        }
    }

    pub(crate) async fn connect(
        &self,
        address: SocketAddr,
        tls: Option<&Connector>,
        h2: bool,
    ) -> io::Result<Connection> {
        let _guard = if h2 {
            Some(self.shard().connecting.lock().await)
        } else {
            None
        };
        if h2 && let Some(connection) = self.take(h2, IDLE_TIMEOUT, Instant::now()) {
            return Ok(connection);
        }
        let stream = dial(address).await?;
        match tls {
            Some(tls) => {
                self.handshake(Box::new(tls.connect(stream, h2).await?), h2)
                    .await
            }
            None => self.handshake(stream, h2).await,
        }
    }

    async fn handshake<S>(&self, stream: S, h2: bool) -> io::Result<Connection>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        if !h2 {
            let mut builder = http1::Builder::new();
            builder
                .max_header_size(MAX_HEADER_BYTES)
                .max_buf_size(MAX_BUFFER_BYTES)
                .writev(false);
            let handshake = builder.handshake(TokioIo::new(stream));
            let (sender, connection) = handshake.await.map_err(io::Error::other)?;
            tokio::spawn(connection.with_upgrades());
            return Ok(Connection::Http1(sender));
        }
        let mut builder = http2::Builder::new(TokioExecutor::new());
        // The streams belong to different clients, so slow ones must not use up the connection's window.
        builder
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(STREAM_WINDOW_BYTES * MAX_STREAMS)
            .max_header_list_size(MAX_HEADER_BYTES as u32)
            .max_send_buf_size(MAX_BUFFER_BYTES);
        let handshake = builder.handshake(TokioIo::new(stream));
        let (sender, connection) = handshake.await.map_err(io::Error::other)?;
        tokio::spawn(connection);
        let sender = Arc::new(sender);
        self.shard()
            .multiplexed
            .lock()
            .push((sender.clone(), Instant::now()));
        Ok(Connection::Http2(sender))
    }

    /// Closes the connections that have been idle for too long.
    pub(crate) fn close_idle(&self, now: Instant) {
        for shard in &self.0 {
            let is_recent = |used: &Instant| now - *used < IDLE_TIMEOUT;
            shard
                .idle
                .lock()
                .retain(|(sender, used)| !sender.is_closed() && is_recent(used));
            shard.multiplexed.lock().retain(|(sender, used)| {
                !sender.is_closed() && (is_recent(used) || Arc::strong_count(sender) > 1)
            });
        }
    }

    /// Closes each connection as soon as it has no request in progress.
    pub(crate) fn clear(&self) {
        for shard in &self.0 {
            shard.idle.lock().clear();
            shard.multiplexed.lock().clear();
        }
    }
}

async fn dial(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = orc_base::bridge_net::connect(address).await?;
    stream.set_nodelay(true)?;
    // Keepalives close streams and WebSockets to a node that has vanished.
    sockopt::set_socket_keepalive(&stream, true)?;
    sockopt::set_tcp_keepidle(&stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(&stream, KEEPALIVE_INTERVAL)?;
    Ok(stream)
}
