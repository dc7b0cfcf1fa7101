//! The UDP and TCP socket loops of one listener.
//!
//! Clients are untrusted containers, so connections and forwarded queries are bounded. That is why
//! these loops stand in for `hickory_server::Server`, which accepts any number of connections,
//! spawns a task for every datagram and cannot relay an upstream response unchanged.

use std::collections::{HashMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use hickory_server::net::xfer::Protocol;
use orc_base::Result;
use orc_base::task::Tasks;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

use crate::dns::forward::write_framed;
use crate::dns::handler::{Handler, Outcome};

/// Tried first. With the same port after a daemon restart, tracked connections stay valid.
const PREFERRED_PORT: u16 = 26053;
/// How many ephemeral ports are tried when that one is in use.
const MAX_BIND_ATTEMPTS: usize = 16;
const MAX_QUERY_BYTES: usize = 4096;
/// How many UDP queries of one listener may wait for an upstream server.
const MAX_PENDING_QUERIES: usize = 1024;
/// Applies to each read and write on a TCP connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Above this, the client's oldest connection is closed.
const MAX_CONNECTIONS_PER_CLIENT: usize = 16;
/// The delay after an error that is likely to persist, such as too many open files.
const ERROR_DELAY: Duration = Duration::from_millis(50);

/// A UDP and a TCP socket on one port, in the network namespace of the thread that bound them.
pub(super) struct Sockets {
    pub(super) port: u16,
    udp: std::net::UdpSocket,
    tcp: std::net::TcpListener,
}

impl Sockets {
    pub(super) fn bind(address: Ipv4Addr, port: u16) -> std::io::Result<Self> {
        let udp = std::net::UdpSocket::bind((address, port))?;
        let port = udp.local_addr()?.port();
        let tcp = std::net::TcpListener::bind((address, port))?;
        udp.set_nonblocking(true)?;
        tcp.set_nonblocking(true)?;
        Ok(Self { port, udp, tcp })
    }

    /// Binds a high port, which leaves port 53 free for other processes.
    pub(super) fn bind_high(address: Ipv4Addr) -> std::io::Result<Self> {
        let mut result = Self::bind(address, PREFERRED_PORT);
        for _ in 0..MAX_BIND_ATTEMPTS {
            match result {
                Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
                    result = Self::bind(address, 0);
                }
                other => return other,
            }
        }
        result
    }
}

/// Answers queries until it is dropped.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) port: u16,
    _tasks: Tasks,
}

impl Server {
    /// Must be called within a runtime.
    pub(super) fn start(sockets: Sockets, handler: Handler) -> Result<Self> {
        let Sockets { port, udp, tcp } = sockets;
        let (udp, tcp) = (UdpSocket::from_std(udp)?, TcpListener::from_std(tcp)?);
        let (tasks, handler) = (Tasks::default(), Arc::new(handler));
        let (udp, tcp, udp_handler) = (Arc::new(udp), Arc::new(tcp), Arc::clone(&handler));
        tasks.supervise("dns-udp", move || {
            serve_udp(Arc::clone(&udp), Arc::clone(&udp_handler))
        });
        tasks.supervise("dns-tcp", move || {
            serve_tcp(Arc::clone(&tcp), Arc::clone(&handler))
        });
        Ok(Self {
            port,
            _tasks: tasks,
        })
    }
}

async fn serve_udp(socket: Arc<UdpSocket>, handler: Arc<Handler>) {
    let mut message = vec![0; MAX_QUERY_BYTES];
    let mut waiting = JoinSet::new();
    loop {
        let (length, client) = match socket.recv_from(&mut message).await {
            Ok(received) => received,
            Err(error) => {
                tracing::debug!(%error, "receive a DNS query");
                tokio::time::sleep(ERROR_DELAY).await;
                continue;
            }
        };
        while waiting.try_join_next().is_some() {}
        match handler.handle(&message[..length], client, Protocol::Udp) {
            Outcome::Ignore => {}
            Outcome::Respond(response) => send(&socket, &response, client).await,
            Outcome::Forward(pending) if waiting.len() >= MAX_PENDING_QUERIES => {
                send(&socket, &pending.servfail(), client).await;
            }
            Outcome::Forward(pending) => {
                let (socket, handler) = (Arc::clone(&socket), Arc::clone(&handler));
                waiting.spawn(async move {
                    send(&socket, &handler.forward(&pending).await, client).await;
                });
            }
        }
    }
}

/// Send errors are only logged, since UDP clients expect loss.
async fn send(socket: &UdpSocket, response: &[u8], client: SocketAddr) {
    if let Err(error) = socket.send_to(response, client).await {
        tracing::debug!(%error, %client, "send a DNS response");
    }
}

async fn serve_tcp(listener: Arc<TcpListener>, handler: Arc<Handler>) {
    let mut connections = JoinSet::new();
    let mut by_client: HashMap<Option<IpAddr>, VecDeque<AbortHandle>> = HashMap::new();
    // A listener inside a container has only one client, whichever source address it uses.
    let shared = listener
        .local_addr()
        .is_ok_and(|local| !local.ip().is_loopback());
    loop {
        let (stream, client) = orc_base::server::accept("DNS", &*listener).await;
        while connections.try_join_next().is_some() {}
        by_client.retain(|_, handles| {
            handles.retain(|connection| !connection.is_finished());
            !handles.is_empty()
        });
        let handles = by_client.entry(shared.then_some(client.ip())).or_default();
        if handles.len() >= MAX_CONNECTIONS_PER_CLIENT
            && let Some(oldest) = handles.pop_front()
        {
            oldest.abort();
        }
        let handler = Arc::clone(&handler);
        handles.push_back(connections.spawn(async move {
            if let Err(error) = serve_connection(stream, client, &handler).await {
                tracing::debug!(%error, %client, "DNS connection failed");
            }
        }));
    }
}

async fn serve_connection(
    mut stream: TcpStream,
    client: SocketAddr,
    handler: &Handler,
) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    while let Ok(length) = timeout(IDLE_TIMEOUT, stream.read_u16()).await? {
        let length = usize::from(length);
        if length > MAX_QUERY_BYTES {
            break;
        }
        let mut message = vec![0; length];
        timeout(IDLE_TIMEOUT, stream.read_exact(&mut message)).await??;
        let response = match handler.handle(&message, client, Protocol::Tcp) {
            Outcome::Ignore => break,
            Outcome::Respond(response) => response,
            Outcome::Forward(pending) => handler.forward(&pending).await,
        };
        timeout(IDLE_TIMEOUT, write_framed(&mut stream, &response)).await??;
    }
    Ok(())
}
