//! Accepts API connections and serves them until shutdown.

use std::convert::Infallible;
use std::future::Future;
use std::io::{self, Cursor};
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryFutureExt as _;
use futures_util::future::BoxFuture;
use hyper::header::HeaderValue;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use orc_base::clock::SystemClock;
use orc_base::{Clock, Error, Result, server};
use orc_host::Host;
use orc_host::backup::Backups;
use orc_host::ingress::LocalIngress;
use orc_host::swarm::Membership;
use orc_host::volume::VolumeData;
use rustix::net::{RecvFlags, recv};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, Interest};
use tokio::net::unix::UCred;
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::buildkit::BuildKit;
use crate::health::Health;
use crate::projects::{Jobs, Tenant};
use crate::server::audit;
use crate::server::call::Loopback;
use crate::server::dispatch::{self, Peer, Shared};
use crate::server::resolver::HostResolver;
use crate::server::scoped::Authorize;
use crate::sources::Sources;
use crate::storage::Storage;

/// Further connections wait in the listen backlog.
const MAX_CONNECTIONS: usize = 4096;
/// The size limit of a request line and its headers.
const MAX_HEAD_BYTES: usize = 64 * 1024;
const MAX_HEADERS: usize = 100;
/// How much of the first request line is checked for unescaped characters.
const PEEK_BYTES: usize = 8 * 1024;
/// How long a client may take to send the request headers. Also the idle timeout.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(30);

/// The server's configuration.
#[derive(Clone)]
pub struct Options {
    /// orc's version, for the `Server` header.
    pub version: String,
    /// How long in-flight requests may run after shutdown begins.
    pub shutdown_grace: Duration,
    /// Used to compute the age of containers.
    pub clock: Arc<dyn Clock>,
    /// If `None`, the [`Storage`] routes respond with 501.
    pub storage: Option<Arc<dyn Storage>>,
    /// If `None`, the [`BuildKit`] routes respond with 501.
    pub buildkit: Option<Arc<dyn BuildKit>>,
    /// If `None`, the [`Health`] routes respond with 501.
    pub health: Option<Arc<dyn Health>>,
    /// If `None`, the [`VolumeData`] routes respond with 501.
    pub volume_data: Option<Arc<dyn VolumeData>>,
    pub backups: Option<Arc<dyn Backups>>,
    pub sources: Option<Arc<dyn Sources>>,
    pub jobs: Option<Arc<dyn Jobs>>,
    /// The user of a namespace, for the jobs that it submits.
    pub tenant: Option<Tenant>,
    /// If `None`, the [`LocalIngress`] routes respond with 501.
    pub ingress: Option<Arc<dyn LocalIngress>>,
    /// Receives the mutating requests.
    pub audit: Option<audit::Sink>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            version: env!("CARGO_PKG_VERSION").into(),
            shutdown_grace: Duration::from_secs(2),
            clock: Arc::new(SystemClock),
            storage: None,
            buildkit: None,
            health: None,
            volume_data: None,
            backups: None,
            sources: None,
            jobs: None,
            tenant: None,
            ingress: None,
            audit: None,
        }
    }
}

/// Serves the Docker API on `listener` until `shutdown` completes. Cluster requests go to `membership`, and
/// all others to `host`.
///
/// On shutdown, stops accepting requests, gives those in flight `options.grace` to finish, and aborts the
/// rest, including streams.
pub async fn serve(
    listener: UnixListener,
    host: Arc<dyn Host>,
    membership: Arc<dyn Membership>,
    options: Options,
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    let shared = shared(host, membership, options.clone(), None);
    let stop = CancellationToken::new();
    let handle = |stream| serve_connection(stream, shared.clone(), stop.clone());
    let connections =
        server::serve("api-socket", listener, MAX_CONNECTIONS, shutdown, handle).await;
    stop.cancel();
    server::drain(connections, options.shutdown_grace).await;
    Ok(())
}

/// Serves one connection. With `authorize`, its user is limited to a namespace.
pub fn serve_stream(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    host: Arc<dyn Host>,
    membership: Arc<dyn Membership>,
    options: Options,
    authorize: Option<Authorize>,
) -> BoxFuture<'static, Result<()>> {
    let served = serve_http(
        stream,
        (None, false),
        shared(host, membership, options, authorize),
        CancellationToken::new(),
    );
    Box::pin(served.map_err(|error| Error::unavailable(error.to_string())))
}

fn shared(
    host: Arc<dyn Host>,
    membership: Arc<dyn Membership>,
    options: Options,
    authorize: Option<Authorize>,
) -> Arc<Shared> {
    let server = HeaderValue::from_str(&format!("orc/{} (linux)", options.version))
        .unwrap_or(HeaderValue::from_static("orc"));
    Arc::new(Shared {
        resolver: Arc::new(HostResolver::new(host, membership.clone())),
        membership,
        clock: options.clock,
        storage: options.storage,
        buildkit: options.buildkit,
        health: options.health,
        volume_data: options.volume_data,
        backups: options.backups,
        sources: options.sources,
        jobs: options.jobs,
        tenant: options.tenant,
        ingress: options.ingress,
        audit: options.audit,
        authorize,
        server,
    })
}

async fn serve_connection(
    mut stream: UnixStream,
    shared: Arc<Shared>,
    stop: CancellationToken,
) -> hyper::Result<()> {
    let peer = stream.peer_cred().ok();
    let line = timeout(HEADER_READ_TIMEOUT, take_unescaped_line(&mut stream));
    match stop.run_until_cancelled(line).await {
        Some(Ok(Ok(None))) => serve_http(stream, (peer, false), shared, stop).await,
        Some(Ok(Ok(Some(line)))) => {
            let (reader, writer) = stream.into_split();
            let stream = tokio::io::join(Cursor::new(line).chain(reader), writer);
            serve_http(stream, (peer, false), shared, stop).await
        }
        Some(Ok(Err(_)) | Err(_)) | None => Ok(()),
    }
}

/// If the first request line has characters that Go's server accepts and hyper does not, reads it and
/// returns it with those percent-encoded. Scripts send them with curl, as in `?filters={"label":["a"]}`.
async fn take_unescaped_line(stream: &mut UnixStream) -> io::Result<Option<Vec<u8>>> {
    let mut start = vec![0; PEEK_BYTES];
    let peek = || Ok(recv(&*stream, &mut start[..], RecvFlags::PEEK)?.0);
    let received = stream.async_io(Interest::READABLE, peek).await?;
    let line = start[..received].split(|byte| *byte == b'\n').next();
    let line = line.unwrap_or_default();
    let (length, mut escaped) = (line.len(), Vec::new());
    for byte in line {
        match byte {
            b'"' | b'<' | b'>' => escaped.extend(format!("%{byte:02X}").bytes()),
            _ => escaped.push(*byte),
        }
    }
    if escaped.len() == length {
        return Ok(None);
    }
    stream.read_exact(&mut start[..length]).await?;
    Ok(Some(escaped))
}

async fn serve_http(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    (credentials, is_job): (Option<UCred>, bool),
    shared: Arc<Shared>,
    stop: CancellationToken,
) -> hyper::Result<()> {
    let peer = Peer {
        credentials,
        is_job,
        loopback: loopback(credentials, shared.clone(), stop.clone()),
    };
    let service = service_fn(move |request| {
        let (shared, peer) = (shared.clone(), peer.clone());
        async move { Ok::<_, Infallible>(dispatch::handle(&shared, peer, request).await) }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_READ_TIMEOUT)
        .max_headers(MAX_HEADERS)
        .max_buf_size(MAX_HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    let stop = stop.cancelled();
    server::graceful(connection, stop, |open| open.graceful_shutdown()).await
}

fn loopback(credentials: Option<UCred>, shared: Arc<Shared>, stop: CancellationToken) -> Loopback {
    /// Of each direction.
    const BUFFER_BYTES: usize = 256 << 10;
    Arc::new(move || {
        let (client, server) = tokio::io::duplex(BUFFER_BYTES);
        tokio::spawn(serve_http(
            server,
            (credentials, true),
            shared.clone(),
            stop.clone(),
        ));
        client
    })
}
