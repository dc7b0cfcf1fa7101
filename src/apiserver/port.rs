//! The one port of a member: TLS, and behind it whoever answers what the client wants to speak (ALPN).
//!
//! A [`AlpnHandler`] has protocols, a TLS configuration of its own and somebody behind it. The first door is for
//! clients that name no protocol. Connections and handshakes are bounded in number and time.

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
use orc_kube::pki::tls::explain;

/// Connections at once, at most.
const MAX_CONNECTIONS: usize = 16_384;
/// How long a handshake may take.
const HANDSHAKE: Duration = Duration::from_secs(5);
/// How long connections may go on when the port closes.
const GRACE: Duration = Duration::from_secs(5);

/// Whoever answers behind a door.
#[async_trait]
pub trait Answer: Send + Sync {
    /// Speaks with a client until one of them has enough. When `stop` says so, ends soon.
    async fn answer(&self, client: Client, stop: Stop) -> Result<()>;

    /// The port closes: what was begun is to end.
    fn close(&self) {}
}

/// A client whose handshake is done.
pub struct Client {
    /// The connection.
    pub stream: TlsStream<TcpStream>,
    /// Who it is, by the certificate it showed, if it did.
    pub peer: Option<Peer>,
}

/// Says when to stop.
#[derive(Clone)]
pub struct Stop(watch::Receiver<bool>);

impl Stop {
    /// Ends when it is time, or when whoever would say so is gone.
    pub async fn wait(&mut self) {
        let _ = self.0.wait_for(|stop| *stop).await;
    }
}

impl From<watch::Receiver<bool>> for Stop {
    fn from(stop: watch::Receiver<bool>) -> Self {
        Self(stop)
    }
}

/// Some protocols and who speaks them.
#[derive(Clone)]
pub struct AlpnHandler {
    /// As clients name them.
    pub protocols: &'static [&'static str],
    /// Made for these protocols.
    pub tls: Arc<ServerConfig>,
    /// Who answers.
    pub answer: Arc<dyn Answer>,
}

/// Serves until `stop` says so; then lets connections end, for a while.
pub async fn serve(listener: TcpListener, doors: Vec<AlpnHandler>, stop: Stop) -> Result<()> {
    serve_only(listener, doors, stop, |_| true).await
}

/// Like [`serve`], and closes connections from addresses that `allows` refuses.
pub async fn serve_only(
    listener: TcpListener,
    doors: Vec<AlpnHandler>,
    mut stop: Stop,
    allows: impl Fn(IpAddr) -> bool,
) -> Result<()> {
    let doors: Arc<[AlpnHandler]> = doors.into();
    let (handlers, stopping) = (doors.clone(), stop.clone());
    let handle = move |(stream, peer): (TcpStream, SocketAddr)| {
        let (is_allowed, handlers, stop) = (allows(peer.ip()), handlers.clone(), stopping.clone());
        async move {
            if !is_allowed {
                return Err(Error::denied(format!("{peer} may not use this listener")));
            }
            enter(stream, &handlers, stop).await
        }
    };
    let serving = server::serve("cluster", listener, MAX_CONNECTIONS, stop.wait(), handle);
    let connections = serving.await;
    doors.iter().for_each(|door| door.answer.close());
    server::drain(connections, GRACE).await;
    Ok(())
}

async fn enter(stream: TcpStream, doors: &[AlpnHandler], stop: Stop) -> Result<()> {
    // Small answers are not to wait for more.
    stream.set_nodelay(true).context(|| "set TCP_NODELAY")?;
    let (door, stream) = tokio::time::timeout(HANDSHAKE, shake_hands(stream, doors))
        .await
        .map_err(|_| Error::timeout("TLS handshake timed out"))??;
    let certificates = stream.get_ref().1.peer_certificates();
    let first = certificates.and_then(<[_]>::first);
    let peer = first
        .map(|certificate| Peer::read(certificate))
        .transpose()?;
    door.answer.answer(Client { stream, peer }, stop).await
}

async fn shake_hands(
    stream: TcpStream,
    doors: &[AlpnHandler],
) -> Result<(&AlpnHandler, TlsStream<TcpStream>)> {
    let start = LazyConfigAcceptor::new(Acceptor::default(), stream);
    let start = start.await.map_err(explain)?;
    let hello = start.client_hello();
    let offered: Vec<&[u8]> = hello.alpn().into_iter().flatten().collect();
    let speaks = |door: &&AlpnHandler| {
        let mut protocols = door.protocols.iter();
        protocols.any(|protocol| offered.contains(&protocol.as_bytes()))
    };
    let door = doors.iter().find(speaks).or_else(|| doors.first());
    let door = door.ok_or_else(|| Error::unavailable("no protocol handler on this port"))?;
    let stream = start.into_stream(door.tls.clone()).await;
    Ok((door, stream.map_err(explain)?))
}
