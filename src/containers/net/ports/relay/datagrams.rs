//! Relays UDP for a published port. Each client gets a session with its own socket to the container, and
//! replies on that socket go back to the client.
//!
//! A session expires after the same idle time as a conntrack entry. Sessions are limited per port, and the
//! least recently active one is evicted. A datagram that cannot be sent immediately is dropped.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Poll, ready};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::net::{SendFlags, SocketType};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, timeout_at};

use crate::ports::relay::closable::Closable;
use crate::ports::relay::packet_info::{self, Flow};
use crate::ports::relay::targets::Targets;

const MAX_DATAGRAM_BYTES: usize = 64 << 10;
/// Per port.
const MAX_SESSIONS: usize = 4096;
/// The default of `net.netfilter.nf_conntrack_udp_timeout_stream`.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The delay after an error that is likely to persist, such as low memory.
const ERROR_DELAY: Duration = Duration::from_millis(50);
/// Sends bypass tokio, whose non-blocking send fails on a socket that it has only just registered.
const SEND_FLAGS: SendFlags = SendFlags::DONTWAIT.union(SendFlags::NOSIGNAL);

/// Relays to the container's `port` until `listener` is closed or this future is dropped.
pub(super) async fn serve(listener: Arc<Closable<UdpSocket>>, port: u16, targets: Arc<Targets>) {
    let mut buffer = vec![0; MAX_DATAGRAM_BYTES];
    let mut sessions = Sessions {
        relay: Arc::new(Relay {
            listener,
            scratch: Mutex::new(vec![0; MAX_DATAGRAM_BYTES]),
            target_index: AtomicUsize::new(0),
        }),
        targets,
        port,
        by_client: HashMap::new(),
        tasks: JoinSet::new(),
        last_id: 0,
    };
    loop {
        let relay = Arc::clone(&sessions.relay);
        tokio::select! {
            received = relay.receive(&mut buffer) => match received {
                None => return,
                Some(Ok((length, client))) => sessions.forward(&buffer[..length], client),
                Some(Err(error)) => {
                    tracing::debug!(%error, port, "receive a datagram on a published port");
                    tokio::time::sleep(ERROR_DELAY).await;
                }
            },
            Some(finished) = sessions.tasks.join_next() => {
                // An aborted session has already been removed.
                if let Ok((client, id)) = finished {
                    sessions.remove_finished(client, id);
                }
            }
        }
    }
}

/// The state shared by all sessions of a port.
struct Relay {
    listener: Arc<Closable<UdpSocket>>,
    scratch: Mutex<Vec<u8>>,
    /// Incremented each time a container address refuses, which selects the next one.
    target_index: AtomicUsize,
}

impl Relay {
    /// Returns the length and sender of the next datagram, or `None` once the listener is closed.
    async fn receive(&self, buffer: &mut [u8]) -> Option<std::io::Result<(usize, Flow)>> {
        std::future::poll_fn(|context| {
            let listener = self.listener.lock();
            let Some(socket) = &*listener else {
                return Poll::Ready(None);
            };
            loop {
                let received = ready!(socket.poll_recv_ready(context)).and_then(|()| {
                    socket.try_io(Interest::READABLE, || packet_info::receive(socket, buffer))
                });
                if !matches!(&received, Err(error) if error.kind() == ErrorKind::WouldBlock) {
                    return Poll::Ready(Some(received));
                }
            }
        })
        .await
    }

    /// Relays replies to one client until the session has been idle for too long.
    async fn relay_replies(&self, socket: &UdpSocket, client: Flow, last_activity: &LastActivity) {
        loop {
            match timeout_at(last_activity.time() + IDLE_TIMEOUT, socket.readable()).await {
                Ok(Ok(())) => self.relay_reply(socket, client, last_activity),
                Ok(Err(_)) => return,
                Err(_) if last_activity.time().elapsed() >= IDLE_TIMEOUT => return,
                Err(_) => {}
            }
        }
    }

    fn relay_reply(&self, socket: &UdpSocket, client: Flow, last_activity: &LastActivity) {
        let mut buffer = self.scratch.lock();
        match socket.try_recv(&mut buffer) {
            Ok(length) => {
                last_activity.touch();
                if let Some(listener) = &*self.listener.lock() {
                    let _ = packet_info::reply(listener, &buffer[..length], client);
                }
            }
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => self.try_next_target(),
            Err(_) => {}
        }
    }

    fn try_next_target(&self) {
        self.target_index.fetch_add(1, Ordering::Relaxed);
    }
}

/// The time of the last datagram in either direction.
struct LastActivity(Mutex<Instant>);

impl LastActivity {
    fn now() -> Self {
        Self(Mutex::new(Instant::now()))
    }

    fn time(&self) -> Instant {
        *self.0.lock()
    }

    fn touch(&self) {
        *self.0.lock() = Instant::now();
    }
}

/// The flow of one client.
struct Session {
    id: u64,
    target: SocketAddr,
    socket: Arc<UdpSocket>,
    last_activity: Arc<LastActivity>,
    task: AbortHandle,
}

/// The sessions of one port.
struct Sessions {
    relay: Arc<Relay>,
    targets: Arc<Targets>,
    port: u16,
    by_client: HashMap<Flow, Session>,
    tasks: JoinSet<(Flow, u64)>,
    last_id: u64,
}

impl Sessions {
    fn forward(&mut self, datagram: &[u8], client: Flow) {
        if !self.targets.serves(client.address.ip()) {
            return;
        }
        // A container may listen on only some of its addresses, so try each.
        for _ in 0..self.targets.list().len() {
            let Some(target) = self.target() else { return };
            let session = match self.get_or_start(client, target) {
                Ok(session) => session,
                Err(error) => {
                    tracing::debug!(%error, %target, "proxy a UDP datagram");
                    return;
                }
            };
            session.last_activity.touch();
            match rustix::net::send(&*session.socket, datagram, SEND_FLAGS) {
                // The error belongs to an earlier datagram.
                Err(Errno::CONNREFUSED) => self.relay.try_next_target(),
                _ => return,
            }
        }
    }

    /// The container address currently in use.
    fn target(&self) -> Option<SocketAddr> {
        let targets = self.targets.list();
        let target_index = self.relay.target_index.load(Ordering::Relaxed);
        let target = targets.get(target_index.checked_rem(targets.len())?)?;
        Some(SocketAddr::new(*target, self.port))
    }

    /// The client's session. It is replaced if it has another target.
    fn get_or_start(&mut self, client: Flow, target: SocketAddr) -> std::io::Result<&Session> {
        if self
            .by_client
            .get(&client)
            .is_none_or(|session| session.target != target)
        {
            self.abort_session(client);
            self.evict_if_full();
            let session = self.start(client, target)?;
            self.by_client.insert(client, session);
        }
        Ok(&self.by_client[&client])
    }

    fn start(&mut self, client: Flow, target: SocketAddr) -> std::io::Result<Session> {
        let socket = Arc::new(connect_socket(target)?);
        let last_activity = Arc::new(LastActivity::now());
        self.last_id += 1;
        let id = self.last_id;
        let (relay, task_socket, activity) =
            (self.relay.clone(), socket.clone(), last_activity.clone());
        let task = self.tasks.spawn(async move {
            relay.relay_replies(&task_socket, client, &activity).await;
            (client, id)
        });
        Ok(Session {
            id,
            target,
            socket,
            last_activity,
            task,
        })
    }

    fn evict_if_full(&mut self) {
        if self.by_client.len() < MAX_SESSIONS {
            return;
        }
        let oldest = self
            .by_client
            .iter()
            .min_by_key(|(_, session)| session.last_activity.time());
        if let Some(client) = oldest.map(|(client, _)| *client) {
            self.abort_session(client);
        }
    }

    fn abort_session(&mut self, client: Flow) {
        if let Some(session) = self.by_client.remove(&client) {
            session.task.abort();
        }
    }

    fn remove_finished(&mut self, client: Flow, id: u64) {
        // The client may have started another session meanwhile.
        if self
            .by_client
            .get(&client)
            .is_some_and(|session| session.id == id)
        {
            self.by_client.remove(&client);
        }
    }
}

fn connect_socket(target: SocketAddr) -> std::io::Result<UdpSocket> {
    let socket =
        std::net::UdpSocket::from(orc_base::bridge_net::socket(target, SocketType::DGRAM)?);
    socket.connect(target)?;
    UdpSocket::from_std(socket)
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

    use super::*;

    /// Starts a relay, and returns a client socket that is connected to it.
    async fn start_relay(targets: Vec<IpAddr>, port: u16) -> (UdpSocket, JoinSet<()>) {
        let socket = UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).await.unwrap();
        let client = UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).await.unwrap();
        client.connect(socket.local_addr().unwrap()).await.unwrap();
        let shared_targets = Arc::new(Targets::default());
        shared_targets.set(targets);
        let mut tasks = JoinSet::new();
        tasks.spawn(serve(Arc::new(Closable::new(socket)), port, shared_targets));
        (client, tasks)
    }

    /// Sends `request` until a reply arrives.
    async fn round_trip(client: &UdpSocket, request: &[u8]) -> Vec<u8> {
        let mut buffer = vec![0; MAX_DATAGRAM_BYTES];
        for _ in 0..50 {
            client.send(request).await.unwrap();
            let response = client.recv(&mut buffer);
            if let Ok(response) = tokio::time::timeout(Duration::from_millis(100), response).await {
                buffer.truncate(response.unwrap());
                return buffer;
            }
        }
        panic!("timed out waiting for a reply");
    }

    #[tokio::test]
    async fn falls_back_to_the_next_target_when_refused() {
        let server = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let port = server.local_addr().unwrap().port();
        let targets = vec![
            IpAddr::V6(Ipv6Addr::LOCALHOST),
            IpAddr::V4(Ipv4Addr::LOCALHOST),
        ];
        let (client, _tasks) = start_relay(targets, port).await;
        let echo = async {
            let mut buffer = vec![0; MAX_DATAGRAM_BYTES];
            loop {
                let (length, from) = server.recv_from(&mut buffer).await.unwrap();
                server.send_to(&buffer[..length], from).await.unwrap();
            }
        };
        let requests = async {
            assert_eq!(round_trip(&client, b"hello").await, b"hello");
            // Empty and very large datagrams are relayed too.
            assert_eq!(round_trip(&client, b"").await, b"");
            let long = vec![7; 60_000];
            assert_eq!(round_trip(&client, &long).await, long);
        };
        tokio::select! {
            () = requests => {}
            () = echo => {}
        }
    }
}
