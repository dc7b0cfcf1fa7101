//! A userland proxy for the published ports that NAT cannot forward to a container.
//!
//! The kernel never routes `::1` off the loopback, and no rule can translate IPv6 to IPv4. So the daemon
//! serves two kinds of clients itself, on the socket that reserves the port ([`crate::ports::port`]): local
//! clients that resolve `localhost` to `::1`, as most do first, and the IPv6 clients of an IPv4-only
//! container. The container sees its network's gateway as the source. While no daemon is running, they are
//! refused, and most fall back to IPv4.
//!
//! A rootless daemon has no rules in the host's network namespace, so it relays all ports.
//!
//! This file relays TCP, and [`datagrams`] relays UDP. Connections are limited per container; further clients
//! wait in the listen backlog.

use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use orc_base::duty::Duty;
use orc_base::task::Tasks;
use orc_base::{Context, Result};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::model::Protocol;
use crate::ports::port::Reservation;
use crate::ports::relay::closable::{Closable, Close};
use crate::ports::relay::targets::Targets;

mod closable;
mod datagrams;
mod packet_info;
mod targets;

const BACKLOG: i32 = 2048;
/// Per container.
const MAX_CONNECTIONS: usize = 8192;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay after an error that is likely to persist, such as too many open files.
const ERROR_DELAY: Duration = Duration::from_millis(50);

/// The relays of one container. Dropping this stops them and frees their ports immediately.
#[derive(Debug)]
pub(crate) struct Relays {
    targets: Arc<Targets>,
    sockets: Vec<Arc<dyn Close>>,
    tasks: Tasks,
    slots: Arc<Semaphore>,
}

impl Relays {
    /// Starts relays for the reservations that need one, and returns the others. Must be called within a
    /// runtime whose threads are in this network namespace.
    pub(crate) fn start(reservations: Vec<Reservation>) -> Result<(Self, Vec<Reservation>)> {
        let mut relays = Self {
            targets: Arc::default(),
            sockets: Vec::new(),
            tasks: Tasks::default(),
            slots: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
        };
        let mut unrelayed = Vec::with_capacity(reservations.len());
        for reservation in reservations {
            let port = reservation.port;
            if !port.may_need_relay() {
                unrelayed.push(reservation);
                continue;
            }
            relays
                .start_relay(reservation)
                .context(|| format!("listen on port {port}"))?;
        }
        Ok((relays, unrelayed))
    }

    fn start_relay(&mut self, reservation: Reservation) -> Result<()> {
        let port = reservation.port.container_port;
        let targets = Arc::clone(&self.targets);
        match reservation.port.protocol {
            Protocol::Tcp => {
                let closable = Arc::new(Closable::new(listen(reservation.socket)?));
                self.sockets.push(closable.clone());
                let work = serve(closable, port, targets, Arc::clone(&self.slots));
                self.tasks.spawn("port-relay", work);
            }
            Protocol::Udp => {
                let closable = Arc::new(Closable::new(into_udp_socket(reservation.socket)?));
                self.sockets.push(closable.clone());
                let work = move || datagrams::serve(closable.clone(), port, targets.clone());
                self.tasks.supervise("datagram-relay", work);
            }
        }
        Ok(())
    }

    /// Sets the container addresses that new connections are forwarded to.
    pub(crate) fn set_targets(&self, targets: Vec<IpAddr>) {
        self.targets.set(targets);
    }

    /// Refuses the IPv6 clients of other hosts. The target would take them for this host, which is wrong if a
    /// network policy protects it, or if it has asked for its clients' addresses.
    pub(crate) fn restrict(&self, is_restricted: bool) {
        self.targets
            .is_restricted
            .store(is_restricted, Ordering::Relaxed);
    }
}

impl Drop for Relays {
    fn drop(&mut self) {
        for closable in &self.sockets {
            closable.close();
        }
    }
}

fn into_udp_socket(socket: OwnedFd) -> Result<UdpSocket> {
    let socket = std::net::UdpSocket::from(socket);
    socket.set_nonblocking(true)?;
    let socket = UdpSocket::from_std(socket)?;
    packet_info::enable(&socket)?;
    Ok(socket)
}

fn listen(socket: OwnedFd) -> Result<TcpListener> {
    rustix::net::listen(&socket, BACKLOG)?;
    let listener = std::net::TcpListener::from(socket);
    listener.set_nonblocking(true)?;
    Ok(TcpListener::from_std(listener)?)
}

async fn serve(
    closable: Arc<Closable<TcpListener>>,
    port: u16,
    targets: Arc<Targets>,
    slots: Arc<Semaphore>,
) {
    // Bounded by `slots`, and aborted with this task.
    let mut connections = JoinSet::new();
    let mut duty = Duty::new("port-relay", ERROR_DELAY).urgent();
    // The semaphore is never closed.
    while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
        while connections.try_join_next().is_some() {}
        let next = async { Ok(accept(&closable).await.transpose()?) };
        match duty.attempt(next).await {
            Some(None) => return,
            Some(Some(client)) => {
                let is_served = client
                    .peer_addr()
                    .is_ok_and(|peer| targets.serves(peer.ip()));
                let targets = if is_served {
                    targets.list()
                } else {
                    Vec::new()
                };
                connections.spawn(async move {
                    proxy_connection(client, targets, port).await;
                    drop(slot);
                });
            }
            None => {}
        }
    }
}

/// Returns `None` once the listener is closed.
async fn accept(closable: &Closable<TcpListener>) -> Option<std::io::Result<TcpStream>> {
    std::future::poll_fn(|context| match &*closable.lock() {
        None => Poll::Ready(None),
        Some(listener) => listener
            .poll_accept(context)
            .map(|accepted| Some(accepted.map(|(stream, _)| stream))),
    })
    .await
}

/// Copies in both directions until both have finished. If no target accepts, the client's connection is
/// reset.
async fn proxy_connection(mut client: TcpStream, targets: Vec<IpAddr>, port: u16) {
    let Some(mut server) = connect(targets, port).await else {
        // Makes the client see a reset instead of an empty response.
        let _ = client.set_zero_linger();
        return;
    };
    let _ = (client.set_nodelay(true), server.set_nodelay(true));
    // A client that vanishes must not hold its slot for ever.
    let _ = rustix::net::sockopt::set_socket_keepalive(&client, true);
    if let Err(error) = tokio::io::copy_bidirectional(&mut client, &mut server).await {
        tracing::debug!(%error, port, "proxy a TCP connection");
    }
}

async fn connect(targets: Vec<IpAddr>, port: u16) -> Option<TcpStream> {
    for target in targets {
        let target = SocketAddr::new(target, port);
        match timeout(CONNECT_TIMEOUT, orc_base::bridge_net::connect(target)).await {
            Ok(Ok(stream)) => return Some(stream),
            Ok(Err(error)) => tracing::debug!(%error, %target, "cannot connect to the container"),
            Err(_) => tracing::debug!(%target, "connection to the container timed out"),
        }
    }
    None
}
