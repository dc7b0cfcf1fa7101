//! The built-in registry's listener: accepts connections and terminates TLS.
//!
//! Dropping the [`Server`] closes all connections and discards uploads in progress. The number of
//! connections, the header size, the time for the handshake and headers, and the time that a client may leave
//! data unread are all bounded.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsAcceptor;

use orc_base::{Context, Result, server};

use crate::serve::error::RegistryError;
use crate::serve::handler::Handler;
use crate::serve::options::{ServeOptions, server_config};
use crate::serve::{local_users, reply};
use crate::store::Store;

/// Further connections wait to be accepted.
const MAX_CONNECTIONS: usize = 256;
/// Limits on a request's header size and header count.
const MAX_HEADER_BYTES: usize = 32 << 10;
const MAX_HEADERS: usize = 64;
/// Maximum time for a TLS handshake or the request headers. Also the idle connection timeout.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a client may leave sent data unread.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// How often abandoned uploads and the lease are checked for expiry.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);
/// Capacity of the request log queue. Further entries are dropped.
const LOG_CAPACITY: usize = 256;

/// A running registry. Dropping it stops the server.
pub struct Server {
    address: SocketAddr,
    log_entries: mpsc::Receiver<RequestLog>,
    /// Aborted when dropped.
    _tasks: JoinSet<()>,
}

/// An access log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestLog {
    pub peer: SocketAddr,
    pub method: String,
    /// The path without the query, such as `/v2/busybox/manifests/latest`.
    pub path: String,
    pub status: u16,
}

impl Server {
    /// Binds the listener and starts serving.
    pub(crate) async fn start(store: &Store, options: ServeOptions) -> Result<Self> {
        options.check()?;
        let tls = match &options.tls {
            Some(pem) => Some(TlsAcceptor::from(Arc::new(server_config(pem)?))),
            None => None,
        };
        let listener = TcpListener::bind(options.listen)
            .await
            .context(|| format!("listen on {}", options.listen))?;
        let address = listener
            .local_addr()
            .context(|| "get the registry's listen address")?;
        let local_only = tls.is_none();
        let api_socket = (!options.requires_certificates()).then_some(options.api_socket);
        let handler = Handler::new(store.clone(), options.writable, local_only, options.in_use);
        let handler = Arc::new(handler);
        let (log, log_entries) = mpsc::channel(LOG_CAPACITY);
        let mut tasks = JoinSet::new();
        tasks.spawn(expire(Arc::clone(&handler)));
        let handle = move |(stream, peer)| {
            let (tls, api_socket) = (tls.clone(), api_socket.clone());
            let (handler, log) = (Arc::clone(&handler), log.clone());
            connection(stream, peer, tls, api_socket, handler, log)
        };
        let serving = server::serve(
            "registry-server",
            listener,
            MAX_CONNECTIONS,
            pending(),
            handle,
        );
        tasks.spawn(async { drop(serving.await) });
        Ok(Self {
            address,
            log_entries,
            _tasks: tasks,
        })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits for the next access log entry. The log does not end while the server runs.
    pub async fn next_request(&mut self) -> Option<RequestLog> {
        self.log_entries.recv().await
    }
}

/// Periodically expires abandoned uploads and the lease.
async fn expire(handler: Arc<Handler>) {
    loop {
        tokio::time::sleep(EXPIRY_INTERVAL).await;
        handler.uploads.expire(Instant::now());
        handler.lease.expire(Instant::now()).await;
    }
}

async fn connection(
    stream: TcpStream,
    peer: SocketAddr,
    tls: Option<TlsAcceptor>,
    api_socket: Option<PathBuf>,
    handler: Arc<Handler>,
    log: mpsc::Sender<RequestLog>,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let timeout_ms = SEND_TIMEOUT.as_millis() as u32;
    rustix::net::sockopt::set_tcp_user_timeout(&stream, timeout_ms)?;
    let server = stream.local_addr()?;
    let is_allowed = match api_socket {
        Some(path) => spawn_blocking(move || local_users::has_access(peer, server, &path)).await?,
        None => true,
    };
    let handler = is_allowed.then_some(handler);
    match tls {
        None => serve(stream, peer, handler, log).await,
        Some(tls) => {
            let handshake = timeout(HEADER_TIMEOUT, tls.accept(stream)).await;
            let stream = handshake.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
            serve(stream, peer, handler, log).await
        }
    }
}

/// Without a `handler`, every request is refused.
async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    peer: SocketAddr,
    handler: Option<Arc<Handler>>,
    log: mpsc::Sender<RequestLog>,
) -> io::Result<()> {
    let keeps_alive = handler.is_some();
    let service = service_fn(move |request: hyper::Request<hyper::body::Incoming>| {
        let (handler, log) = (handler.clone(), log.clone());
        async move {
            let method = request.method().to_string();
            let path = request.uri().path().to_owned();
            let reply = match handler {
                Some(handler) => handler.handle(request).await,
                None => reply::error(&RegistryError::denied(
                    "this registry serves only users with access to the daemon's socket: for others, start it with `--client-ca`",
                )),
            };
            // The log is lossy: drop the entry if the queue is full.
            let _ = log.try_send(RequestLog {
                peer,
                method,
                path,
                status: reply.status().as_u16(),
            });
            Ok::<_, Infallible>(reply)
        }
    });
    http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .keep_alive(keeps_alive)
        .max_headers(MAX_HEADERS)
        .max_buf_size(MAX_HEADER_BYTES)
        .serve_connection(TokioIo::new(stream), service)
        .await
        .map_err(io::Error::other)
}
