//! Finds containers that listen only on loopback on a published port.
//!
//! A published port without any listener is no problem here: projects often publish one for a debugger, or
//! for a TLS setup that they do not use.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use orc_base::task::blocking;
use orc_host::container::Container;
use orc_host::network::Protocol;
use tokio::sync::Mutex;

/// The kernel walks the connections of the whole host to list the sockets of one namespace.
const MAX_AGE: Duration = Duration::from_secs(20);

type Reading = (Instant, Vec<SocketAddr>);

/// A cache of the containers' listening sockets.
pub struct Listeners {
    read: fn(i32, Protocol) -> Vec<SocketAddr>,
    readings: Mutex<BTreeMap<(i32, Protocol), Reading>>,
}

impl Listeners {
    /// `read` lists the listening sockets in the network namespace of a process.
    pub fn new(read: fn(i32, Protocol) -> Vec<SocketAddr>) -> Self {
        Self {
            read,
            readings: Mutex::default(),
        }
    }

    /// The first socket that a published port is meant for, but cannot reach.
    pub(crate) async fn unreachable(&self, container: &Container) -> Option<SocketAddr> {
        let (pid, read) = (container.state.pid()?, self.read);
        let mut readings = self.readings.lock().await;
        for published in &container.published {
            let (number, protocol) = (published.port.number, published.port.protocol);
            let key = (pid, protocol);
            if readings
                .get(&key)
                .is_none_or(|(time, _)| time.elapsed() >= MAX_AGE)
            {
                let sockets = blocking(move || Ok(read(pid, protocol))).await.ok()?;
                readings.retain(|_, (time, _)| time.elapsed() < MAX_AGE);
                readings.insert(key, (Instant::now(), sockets));
            }
            if let Some(socket) = loopback_only(&readings[&key].1, number) {
                return Some(socket);
            }
        }
        None
    }
}

fn loopback_only(sockets: &[SocketAddr], port: u16) -> Option<SocketAddr> {
    let on_port = || sockets.iter().filter(move |socket| socket.port() == port);
    on_port()
        .next()
        .copied()
        .filter(|_| on_port().all(|socket| socket.ip().is_loopback()))
}

#[test]
fn a_port_needs_a_listener_beyond_loopback() {
    for (text, expected) in [
        ("127.0.0.1:80", true),
        ("[::1]:80 0.0.0.0:81", true),
        ("127.0.0.1:80 172.17.0.2:80", false),
        ("[::]:80", false),
        ("127.0.0.1:81", false),
    ] {
        let sockets: Vec<SocketAddr> = text.split(' ').map(|one| one.parse().unwrap()).collect();
        assert_eq!(loopback_only(&sockets, 80).is_some(), expected, "{text}");
    }
}
