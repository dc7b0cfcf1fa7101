//! The cluster port: a TLS listener that dispatches each connection to a handler by ALPN protocol.
//!
//! Each [`AlpnHandler`] has its own protocols and TLS configuration. The first handler also gets clients that
//! offer no matching protocol. The number of connections and the handshake time are bounded.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orc_base::{Context, Error, Result, server};
use rustls::ServerConfig;
use rustls::server::Acceptor;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use orc_kube::pki::peer::Peer;
use orc_kube::pki::tls::handshake_error;

const MAX_CONNECTIONS: usize = 16_384;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long connections may continue after the listener closes.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);

/// Serves the connections of one protocol.
#[async_trait]
pub trait ConnectionHandler: Send + Sync {
    /// Serves a connection until either side closes it. Must return promptly once `stop` fires.
    async fn serve_connection(&self, client: Client, stop: Stop) -> Result<()>;

    /// Called when the listener closes, to end work in progress.
    fn close(&self) {}
}

/// A connection whose TLS handshake is complete.
pub struct Client {
    pub stream: TlsStream<TcpStream>,
    /// The identity in the client certificate, if there is one.
    pub peer: Option<Peer>,
}

/// A shutdown signal.
#[derive(Clone)]
pub struct Stop(watch::Receiver<bool>);

impl Stop {
    /// Returns when shutdown is signalled or the sender is dropped.
    pub async fn wait(&mut self) {
        let _ = self.0.wait_for(|stop| *stop).await;
    }
}

impl From<watch::Receiver<bool>> for Stop {
    fn from(stop: watch::Receiver<bool>) -> Self {
        Self(stop)
    }
}

/// A handler and the protocols that it serves.
#[derive(Clone)]
pub struct AlpnHandler {
    /// ALPN protocol names.
    pub protocols: &'static [&'static str],
    /// The TLS configuration for these protocols.
    pub tls: Arc<ServerConfig>,
    pub handler: Arc<dyn ConnectionHandler>,
}

/// Serves until `stop` fires, then gives open connections a grace period to finish.
pub async fn serve(
    listener: TcpListener,
    alpn_handlers: Vec<AlpnHandler>,
    stop: Stop,
) -> Result<()> {
    serve_filtered(listener, alpn_handlers, stop, |_| true).await
}

/// Like [`serve`], but closes connections from addresses that `allows` rejects.
pub async fn serve_filtered(
    listener: TcpListener,
    alpn_handlers: Vec<AlpnHandler>,
    mut stop: Stop,
    allows: impl Fn(IpAddr) -> bool,
) -> Result<()> {
    let alpn_handlers: Arc<[AlpnHandler]> = alpn_handlers.into();
    let (handlers, stopping) = (alpn_handlers.clone(), stop.clone());
    let handle = move |(stream, peer): (TcpStream, SocketAddr)| {
        let (is_allowed, handlers, stop) = (allows(peer.ip()), handlers.clone(), stopping.clone());
        async move {
            if !is_allowed {
                return Err(Error::denied(format!("{peer} may not use this listener")));
            }
            accept(stream, &handlers, stop).await
        }
    };
    let serving = server::serve(
        "cluster-port",
        listener,
        MAX_CONNECTIONS,
        stop.wait(),
        handle,
    );
    let connections = serving.await;
    alpn_handlers
        .iter()
        .for_each(|alpn_handler| alpn_handler.handler.close());
    server::drain(connections, SHUTDOWN_GRACE).await;
    Ok(())
}

async fn accept(stream: TcpStream, alpn_handlers: &[AlpnHandler], stop: Stop) -> Result<()> {
    // Disable Nagle's algorithm, so that small responses are not delayed.
    stream.set_nodelay(true).context(|| "set TCP_NODELAY")?;
    let (alpn_handler, stream) =
        tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake(stream, alpn_handlers))
            .await
            .map_err(|_| Error::timeout("TLS handshake timed out"))??;
    let certificates = stream.get_ref().1.peer_certificates();
    let first = certificates.and_then(<[_]>::first);
    let peer = first
        .map(|certificate| Peer::from_der(certificate))
        .transpose()?;
    alpn_handler
        .handler
        .serve_connection(Client { stream, peer }, stop)
        .await
}

async fn handshake(
    stream: TcpStream,
    alpn_handlers: &[AlpnHandler],
) -> Result<(&AlpnHandler, TlsStream<TcpStream>)> {
    let start = LazyConfigAcceptor::new(Acceptor::default(), stream);
    let start = start.await.map_err(handshake_error)?;
    let hello = start.client_hello();
    let offered: Vec<&[u8]> = hello.alpn().into_iter().flatten().collect();
    let is_offered = |alpn_handler: &&AlpnHandler| {
        let mut protocols = alpn_handler.protocols.iter();
        protocols.any(|protocol| offered.contains(&protocol.as_bytes()))
    };
    let alpn_handler = alpn_handlers
        .iter()
        .find(is_offered)
        .or_else(|| alpn_handlers.first());
    let alpn_handler =
        alpn_handler.ok_or_else(|| Error::unavailable("no protocol handler on this port"))?;
    let stream = start.into_stream(alpn_handler.tls.clone()).await;
    Ok((alpn_handler, stream.map_err(handshake_error)?))
}
