//! Relays queries to upstream servers and returns their responses unchanged, without a cache.
//!
//! Each query leaves from its own port with a random id, and only a response to the same question
//! is accepted. As in Docker, the host's servers are queried from the host's network namespace,
//! and explicitly configured ones from the container's.

use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hickory_proto::op::{Header, MessageType, Query, ResponseCode};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};
use hickory_server::net::xfer::Protocol;
use orc_base::{Error, Result};
use parking_lot::Mutex;
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::dns::answer::Upstream;
use crate::dns::resolv::{EMBEDDED_DNS_ADDRESS, Nameserver, ResolvConf};
use crate::firewall::rules::DNS_PORT;
use crate::kernel::netns;

/// How long a server has to respond: Docker's value, just under the C library's 5 s.
const SERVER_TIMEOUT: Duration = Duration::from_secs(4);
/// The next server is queried too if no response has arrived after this long.
const STAGGER_DELAY: Duration = Duration::from_secs(2);
const MAX_SERVERS: usize = 4;
/// Across all containers.
const MAX_IN_FLIGHT: usize = 4096;
const MAX_DATAGRAM_BYTES: usize = 8192;
const MAX_MISMATCHED_RESPONSES: usize = 64;
/// How long the host's `resolv.conf` is cached.
const RESOLV_CONF_TTL: Duration = Duration::from_secs(1);

/// Queries the servers of the host, the daemon's configuration or a container.
#[derive(Debug)]
pub(crate) struct Forwarder {
    resolv_conf: PathBuf,
    defaults: Vec<IpAddr>,
    host: Mutex<Option<(Instant, Vec<Nameserver>)>>,
    slots: Semaphore,
}

/// One query to relay.
pub(super) struct UpstreamQuery {
    pub(super) message: Vec<u8>,
    pub(super) protocol: Protocol,
    /// The client's network namespace; `None` for the host's.
    pub(super) namespace: Option<PathBuf>,
}

impl Forwarder {
    /// `defaults`, if any, replace the servers in `resolv_conf`.
    pub(crate) fn new(resolv_conf: PathBuf, defaults: Vec<IpAddr>) -> Self {
        Self {
            resolv_conf,
            defaults,
            host: Mutex::new(None),
            slots: Semaphore::new(MAX_IN_FLIGHT),
        }
    }

    pub(super) fn defaults(&self) -> &[IpAddr] {
        &self.defaults
    }

    /// Returns the first usable response, or else the last error response.
    pub(super) async fn query(
        &self,
        upstream: &Upstream,
        mut exchange: UpstreamQuery,
    ) -> Result<Vec<u8>> {
        let _slot = self.slots.try_acquire().map_err(|_| {
            Error::exhausted(format!("{MAX_IN_FLIGHT} queries are already in flight"))
        })?;
        let mut last = Err(Error::unavailable("no upstream server responded"));
        let configured = match upstream {
            Upstream::None => return last,
            Upstream::Host => None,
            Upstream::Servers(servers) => external_servers(servers),
        };
        let servers = configured
            .or_else(|| external_servers(&self.defaults))
            .unwrap_or_else(|| {
                exchange.namespace = None;
                self.host_servers()
            });
        let mut servers = servers.into_iter().take(MAX_SERVERS);
        let exchange = Arc::new(exchange);
        let mut attempts = JoinSet::new();
        loop {
            if let Some(server) = servers.next() {
                attempts.spawn(timeout(
                    SERVER_TIMEOUT,
                    Arc::clone(&exchange).send_to(server),
                ));
            }
            let Ok(finished) = timeout(STAGGER_DELAY, attempts.join_next()).await else {
                continue;
            };
            match finished {
                None => return last,
                Some(Ok(Ok(Ok(reply)))) if !is_retryable(&reply) => return Ok(reply),
                Some(Ok(Ok(outcome))) if outcome.is_ok() || last.is_err() => last = outcome,
                Some(_) => {}
            }
        }
    }

    fn host_servers(&self) -> Vec<Nameserver> {
        let mut host = self.host.lock();
        host.take_if(|(read_at, _)| read_at.elapsed() >= RESOLV_CONF_TTL);
        let (_, servers) = host.get_or_insert_with(|| {
            let resolver = ResolvConf::read(&self.resolv_conf)
                .inspect_err(|error| tracing::warn!(%error, "read the host's name servers"));
            (Instant::now(), resolver.unwrap_or_default().servers())
        });
        servers.clone()
    }
}

/// `servers` without the embedded one, which would forward to itself; `None` if none is left.
fn external_servers(servers: &[IpAddr]) -> Option<Vec<Nameserver>> {
    let others = servers
        .iter()
        .filter(|server| server.to_canonical() != EMBEDDED_DNS_ADDRESS);
    let others: Vec<Nameserver> = others.copied().map(Nameserver::from).collect();
    (!others.is_empty()).then_some(others)
}

impl UpstreamQuery {
    async fn send_to(self: Arc<Self>, server: Nameserver) -> Result<Vec<u8>> {
        let (address, protocol) = (server.address, self.protocol);
        if let Some(path) = self.namespace.clone() {
            let open =
                move || netns::run_in(netns::open(&path)?.as_fd(), || socket(address, protocol));
            let socket = tokio::task::spawn_blocking(open)
                .await
                .map_err(std::io::Error::other)??;
            match self.send_on(socket, &server).await {
                // The server may be on the host's loopback, or only the host may have IPv6.
                Err(_) if address.is_loopback() || address.is_ipv6() => {}
                outcome => return outcome,
            }
        }
        self.send_on(socket(address, protocol)?, &server).await
    }

    async fn send_on(&self, socket: OwnedFd, server: &Nameserver) -> Result<Vec<u8>> {
        let mut address = SocketAddr::new(server.address, DNS_PORT);
        if let (SocketAddr::V6(address), Some(zone)) = (&mut address, &server.zone) {
            let index = rustix::net::netdevice::name_to_index(&socket, zone);
            address.set_scope_id(index.or_else(|errno| zone.parse().map_err(|_| errno))?);
        }
        // A message starts with its id.
        let mut query = self.message.clone();
        query[..2].copy_from_slice(&orc_base::id::random_bytes::<2>());
        let reply = if self.protocol == Protocol::Udp {
            query_udp(socket, address, &query).await?
        } else {
            query_tcp(socket, address, &query).await?
        };
        let mut reply = reply.ok_or_else(|| {
            Error::unavailable(format!("the response of {server} does not match the query"))
        })?;
        reply[..2].copy_from_slice(&self.message[..2]);
        Ok(reply)
    }
}

fn socket(server: IpAddr, protocol: Protocol) -> Result<OwnedFd> {
    let family = if server.is_ipv4() {
        AddressFamily::INET
    } else {
        AddressFamily::INET6
    };
    let kind = if protocol == Protocol::Udp {
        SocketType::DGRAM
    } else {
        SocketType::STREAM
    };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    Ok(rustix::net::socket_with(family, kind, flags, None)?)
}

async fn query_udp(socket: OwnedFd, server: SocketAddr, query: &[u8]) -> Result<Option<Vec<u8>>> {
    let socket = UdpSocket::from_std(socket.into())?;
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut reply = vec![0; MAX_DATAGRAM_BYTES];
    for _ in 0..MAX_MISMATCHED_RESPONSES {
        let length = socket.recv(&mut reply).await?;
        if is_response_to(&reply[..length], query) {
            reply.truncate(length);
            return Ok(Some(reply));
        }
    }
    Ok(None)
}

async fn query_tcp(socket: OwnedFd, server: SocketAddr, query: &[u8]) -> Result<Option<Vec<u8>>> {
    let mut stream = TcpSocket::from_std_stream(socket.into())
        .connect(server)
        .await?;
    write_framed(&mut stream, query).await?;
    let mut reply = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut reply).await?;
    Ok(is_response_to(&reply, query).then_some(reply))
}

/// Sends a length-prefixed message in one write (RFC 7766, 8).
pub(super) async fn write_framed(stream: &mut TcpStream, message: &[u8]) -> std::io::Result<()> {
    let length = (message.len() as u16).to_be_bytes();
    stream.write_all(&[&length, message].concat()).await
}

/// Whether `reply` is a response with the id and the question of `query`.
fn is_response_to(reply: &[u8], query: &[u8]) -> bool {
    let identity = |message, kind| {
        let mut decoder = BinDecoder::new(message);
        let header = Header::read(&mut decoder).ok()?;
        let question = Query::read(&mut decoder).ok()?;
        (header.message_type == kind && header.counts.queries == 1).then_some((header.id, question))
    };
    let answered = identity(reply, MessageType::Response);
    answered.is_some() && answered == identity(query, MessageType::Query)
}

/// Whether the server cannot or will not answer; another one might.
fn is_retryable(reply: &[u8]) -> bool {
    use ResponseCode::{NotImp, Refused, ServFail};
    Header::from_bytes(reply)
        .is_ok_and(|header| matches!(header.response_code, ServFail | NotImp | Refused))
}
