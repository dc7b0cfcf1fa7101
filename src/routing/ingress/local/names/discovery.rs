//! Finds the port on which a container serves HTTP.
//!
//! The kernel says which ports listen, so nothing is sent until one does. They are then probed once each, the most
//! likely first, until one answers. The standard ports of other protocols are never probed.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use futures_util::FutureExt as _;
use orc_base::{Time, bridge_net};
use orc_host::container::{Container, NetworkMode, State};
use orc_host::network::{Port, Protocol};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_util::task::AbortOnDropHandle;

use crate::local::containers::Containers;
use crate::local::system::{HostSystem, ListenerQuery};

/// The usual ports of web servers and frameworks, in order of preference.
const WEB_PORTS: [u16; 12] = [
    80, 3000, 8000, 8080, 5000, 5173, 4200, 4000, 4321, 8888, 8081, 3001,
];
/// Databases, brokers, mail and TLS, which would log a probe, and debuggers, which would take it for their client.
/// MongoDB and Node.js' inspector would even answer it.
const OTHER_PORTS: [u16; 41] = [
    21, 22, 25, 53, 110, 143, 389, 443, 465, 587, 636, 993, 995, 1025, 1433, 1521, 1883, 2181,
    2345, 3306, 4222, 4369, 5005, 5432, 5433, 5671, 5672, 6379, 6380, 6432, 7687, 9042, 9092, 9229,
    9300, 11211, 16379, 25672, 26379, 27017, 33060,
];
/// The same, unless one is a container's only declared port, as for n8n, code-server and Alertmanager.
const AMBIGUOUS_PORTS: [u16; 3] = [5678, 8443, 9093];
/// From here on, a port that is not declared is taken for a random one.
const FIRST_EPHEMERAL_PORT: u16 = 32768;
/// Without `Host`, a server answers 400 itself (RFC 9112, section 3.2), so the application does not see the request.
const REQUEST: &[u8] = b"OPTIONS * HTTP/1.1\r\nUser-Agent: orc\r\nConnection: close\r\n\r\n";
const MAX_RESPONSE_BYTES: u64 = 1024;
/// A server may listen long before it has loaded its application.
const PROBE_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the next port waits for the answer of a likelier one, and a response for its end.
const PROBE_PATIENCE: Duration = Duration::from_millis(500);
/// For each start of a container. A port is probed again only if it has a new socket.
const MAX_PROBES_PER_PORT: u8 = 3;
const MAX_PROBED_PORTS: usize = 16;
/// How long after its start a container is expected to listen, without and with a declared port.
const PENDING_TIME: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(2)];
/// How long a container is assumed to have the port of its predecessor.
const NEW_TIME: Duration = Duration::from_secs(60);

/// What is known about one start of a container.
pub(super) struct Run {
    started_at: Time,
    first_seen: Time,
    address: Ipv4Addr,
    listeners: ListenerQuery,
    /// Whether each declared TCP port is published.
    declared: BTreeMap<u16, bool>,
    probes: BTreeMap<u16, Probe>,
    /// It stays while nothing listens, because a development server restarts after each edit.
    port: Option<u16>,
}

struct Probe {
    socket: u32,
    count: u8,
    verdict: Verdict,
}

enum Verdict {
    Awaited(Time, AbortOnDropHandle<bool>),
    Http,
    Other,
}

impl Run {
    /// Continues with `previous` unless the container has restarted. `None` if it cannot have a name now.
    pub(super) fn resume(
        previous: Option<Self>,
        container: &Container,
        containers: &Containers,
        system: &dyn HostSystem,
        now: Time,
    ) -> Option<Self> {
        let (State::Running { started_at, .. } | State::Paused { started_at, .. }) =
            container.state
        else {
            return None;
        };
        let address = containers.external_address(container)?;
        if let Some(run) =
            previous.filter(|run| (run.started_at, run.address) == (started_at, address))
        {
            return Some(run);
        }
        let namespace = match container.spec.network_mode {
            NetworkMode::Host => Path::new("/proc/self/ns/net"),
            _ => (containers
                .network_owner(container)
                .details
                .network_namespace)
                .as_deref()?,
        };
        let is_guest = container.spec.network_mode != NetworkMode::Networks;
        let listeners = system.listeners(namespace, container.state.pid().filter(|_| is_guest));
        let listeners =
            listeners.inspect_err(|error| tracing::debug!(%error, "find the HTTP port"));
        let exposed = container
            .details
            .exposed_ports
            .iter()
            .map(|port| (*port, false));
        let published = container.published.iter().map(|entry| (entry.port, true));
        let tcp = |(port, is_published): (Port, bool)| {
            (port.protocol == Protocol::Tcp).then_some((port.number, is_published))
        };
        Some(Self {
            started_at,
            first_seen: now,
            address,
            listeners: listeners.ok()?,
            declared: exposed.chain(published).filter_map(tcp).collect(),
            probes: BTreeMap::new(),
            port: None,
        })
    }

    /// Reads the listeners and the answers, starts at most one probe, and returns the HTTP port.
    pub(super) fn look(&mut self, now: Time) -> Option<u16> {
        for probe in self.probes.values_mut() {
            if let Verdict::Awaited(_, task) = &mut probe.verdict
                && let Some(answer) = task.now_or_never()
            {
                let is_http = answer.unwrap_or(false);
                probe.verdict = if is_http {
                    Verdict::Http
                } else {
                    Verdict::Other
                };
            }
        }
        let mut listeners = Vec::from_iter((self.listeners)().unwrap_or_default());
        listeners.retain(|(port, _)| self.is_candidate(*port));
        listeners.sort_by_key(|(port, _)| self.rank(*port));
        let mut may_probe = true;
        for (port, socket) in listeners {
            let count = match self.probes.get(&port) {
                Some(probe) => match probe.verdict {
                    Verdict::Http => {
                        // A lesser port does not stand in for one that is restarting.
                        self.port = (self.port.into_iter().chain([port]))
                            .min_by_key(|port| self.rank(*port));
                        break;
                    }
                    Verdict::Awaited(since, _) => {
                        may_probe &= now.since(since) >= PROBE_PATIENCE;
                        continue;
                    }
                    Verdict::Other if probe.socket == socket => continue,
                    Verdict::Other => probe.count,
                },
                None if self.probes.len() >= MAX_PROBED_PORTS => continue,
                None => 0,
            };
            if may_probe && count < MAX_PROBES_PER_PORT {
                may_probe = false;
                let task = tokio::spawn(serves_http((self.address, port).into()));
                let verdict = Verdict::Awaited(now, AbortOnDropHandle::new(task));
                let count = count + 1;
                self.probes.insert(
                    port,
                    Probe {
                        socket,
                        count,
                        verdict,
                    },
                );
            }
        }
        self.port
    }

    fn is_candidate(&self, port: u16) -> bool {
        !OTHER_PORTS.contains(&port)
            && (!AMBIGUOUS_PORTS.contains(&port) || self.declared.keys().eq([&port]))
            && (self.declared.contains_key(&port) || port < FIRST_EPHEMERAL_PORT)
    }

    /// The least comes first: published ports, then exposed ones, and among equals the usual ones.
    fn rank(&self, port: u16) -> impl Ord + use<> {
        let usual = WEB_PORTS.iter().position(|usual| *usual == port);
        let declared = std::cmp::Reverse(self.declared.get(&port).copied());
        (declared, usual.unwrap_or(usize::MAX), port)
    }

    /// A usual port that is published, and has not given another answer. Its name is shown before it listens.
    pub(super) fn expected_port(&self) -> Option<u16> {
        WEB_PORTS.into_iter().find(|port| {
            let verdict = self.probes.get(port).map(|probe| &probe.verdict);
            self.declared.get(port) == Some(&true) && !matches!(verdict, Some(Verdict::Other))
        })
    }

    pub(super) fn is_new(&self, now: Time) -> bool {
        now.since(self.first_seen) < NEW_TIME
    }

    /// Whether it is worth waiting a moment for its port.
    pub(super) fn is_pending(&self, now: Time) -> bool {
        let is_probing = self.probes.values().any(|probe| {
            matches!(probe.verdict, Verdict::Awaited(since, _) if now.since(since) < 2 * PROBE_PATIENCE)
        });
        let is_unknown = |port: &u16| self.is_candidate(*port) && !self.probes.contains_key(port);
        let may_listen = self.declared.is_empty() && self.probes.is_empty()
            || self.declared.keys().any(is_unknown);
        let time = PENDING_TIME[usize::from(!self.declared.is_empty())];
        is_probing || self.port.is_none() && may_listen && now.since(self.started_at) < time
    }
}

async fn serves_http(address: SocketAddr) -> bool {
    let mut response = Vec::new();
    let exchange = async {
        let mut stream = bridge_net::connect(address).await?;
        stream.write_all(REQUEST).await?;
        let mut stream = stream.take(MAX_RESPONSE_BYTES);
        response.push(stream.read_u8().await?);
        let _ = tokio::time::timeout(PROBE_PATIENCE, stream.read_to_end(&mut response)).await;
        std::io::Result::Ok(())
    };
    let _ = tokio::time::timeout(PROBE_TIMEOUT, exchange).await;
    is_plain_http(&String::from_utf8_lossy(&response))
}

/// nginx, Apache, Go and Tomcat answer plain text on a TLS port, with a 400 that says so.
fn is_plain_http(response: &str) -> bool {
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((response, ""));
    let wants_tls = head.split(' ').nth(1) == Some("400")
        && ["HTTPS", "requires TLS"]
            .iter()
            .any(|text| body.contains(text));
    head.starts_with("HTTP/1.") && !wants_tls
}

#[test]
fn a_tls_port_that_answers_plain_text_is_not_http() {
    for (response, expected) in [
        (
            "HTTP/1.1 400 Bad Request\r\n\r\nmissing required Host header",
            true,
        ),
        ("HTTP/1.0 200 OK\r\n\r\nWe support HTTPS", true),
        ("HTTP/1.1 200 OK\n\nhello", true),
        (
            "HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.",
            false,
        ),
        ("-ERR unknown command 'OPTIONS'\r\n", false),
        ("OPTIONS * HTTP/1.1\r\n", false),
        ("", false),
    ] {
        assert_eq!(is_plain_http(response), expected, "{response}");
    }
}
