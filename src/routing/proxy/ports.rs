//! The listening sockets. A port is open only while the table needs it.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use orc_base::{Error, Result};
use orc_host::ingress::table::{ListenerKind, RouteTable};
use rustix::io::Errno;
use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinHandle;

use crate::connection::{Port, Server};
use crate::workers::Workers;

const BACKLOG: u32 = 4096;
/// How long a client may leave data unread or keep-alive probes unanswered.
const SEND_TIMEOUT: Duration = Duration::from_secs(120);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);

/// Where the proxy listens.
#[derive(Debug, Clone)]
pub struct Options {
    /// The control socket, which gets mode 0600. Only root should have access to its directory.
    pub socket: PathBuf,
    /// `None` means all addresses: IPv4, and IPv6 if the host has it.
    pub address: Option<IpAddr>,
    /// For [`ListenerKind::Http`].
    pub http_port: u16,
    /// For [`ListenerKind::Https`].
    pub https_port: u16,
    /// The file for the access log.
    pub access_log: Option<PathBuf>,
}

pub(crate) struct Ports {
    options: Options,
    server: Arc<Server>,
    pub(crate) workers: Arc<Workers>,
    open: BTreeMap<(Port, SocketAddr), (Arc<TcpListener>, JoinHandle<()>)>,
    /// 0 until the internal listener is first needed.
    pub(crate) internal_port: u16,
    /// Bound but not listening: keeps the kernel from giving the internal port away while it is closed.
    reservation: Option<TcpSocket>,
    pub(crate) errors: Vec<String>,
    /// The outcome of [`RouteTable::loopback_ports`].
    pub(crate) loopback: Vec<(ListenerKind, u16)>,
}

impl Ports {
    pub(crate) fn new(options: &Options, server: Arc<Server>, internal_port: u16) -> Result<Self> {
        Ok(Self {
            options: options.clone(),
            server,
            workers: Arc::new(Workers::start()?),
            open: BTreeMap::new(),
            internal_port,
            reservation: None,
            errors: Vec::new(),
            loopback: Vec::new(),
        })
    }

    /// Opens and closes ports to match `table`. Prefers an `inherited` socket to a new one.
    pub(crate) async fn reconcile(&mut self, table: &RouteTable, inherited: Vec<OwnedFd>) {
        let mut inherited: BTreeMap<_, _> = (inherited.into_iter())
            .filter_map(|socket| TcpListener::from_std(socket.into()).ok())
            .filter_map(|listener| Some((listener.local_addr().ok()?, listener)))
            .collect();
        let declared = || table.routes.iter().filter(|route| !route.is_implicit);
        let needed = |port| match port {
            Port::Http if !table.challenges.is_empty() => true,
            Port::Internal if orc_base::bridge_net::is_separate() => declared().next().is_some(),
            _ => declared().any(|route| port_of(&route.matcher.listener) == port),
        };
        let public: Vec<(Port, SocketAddr)> = [Port::Http, Port::Https]
            .into_iter()
            .filter(|&port| needed(port))
            .flat_map(|port| self.addresses(port).into_iter().map(move |at| (port, at)))
            .collect();
        // A listener on loopback would keep the one on all addresses from opening.
        let is_public =
            |number| (public.iter()).any(|(_, at)| at.port() == number && serves_loopback(*at));
        let is_candidate = |port, number| {
            let mut entries = table.loopback_ports.iter();
            entries.any(|(kind, numbers)| port_of(kind) == port && numbers.contains(&number))
        };
        self.close(|port, at| match port {
            Port::Internal => !needed(port),
            _ if public.contains(&(port, at)) => false,
            _ => !at.ip().is_loopback() || !is_candidate(port, at.port()) || is_public(at.port()),
        })
        .await;
        if self.reservation.is_none() && (self.internal_port != 0 || needed(Port::Internal)) {
            self.reservation = bind(Port::Internal, self.addresses(Port::Internal)[0]).ok();
            if let Some(Ok(address)) = self.reservation.as_ref().map(TcpSocket::local_addr) {
                self.internal_port = address.port();
            }
        }
        self.errors.clear();
        let ports = [Port::Http, Port::Https, Port::Internal];
        for port in ports.into_iter().filter(|&port| needed(port)) {
            for address in self.addresses(port) {
                if self.open.contains_key(&(port, address)) {
                    continue;
                }
                match inherited
                    .remove(&address)
                    .map_or_else(|| listen(port, address), Ok)
                {
                    Ok(listener) => self.accept(port, address, listener),
                    Err(error) if self.options.address.is_none() && lacks_ipv6(&error) => {}
                    Err(error) => {
                        let error = Error::from(error);
                        self.errors
                            .push(format!("cannot listen on {address}: {error}"));
                        // Report one error per port, and never open a port for IPv6 only.
                        break;
                    }
                }
            }
        }
        self.loopback.clear();
        for (kind, numbers) in &table.loopback_ports {
            let (port, mut numbers) = (port_of(kind), numbers.iter().copied());
            let is_open = |number: &u16| {
                let mut open = self.open.keys();
                open.any(|key| key.0 == port && key.1.port() == *number && serves_loopback(key.1))
            };
            let number = numbers.clone().find(is_open).or_else(|| {
                numbers.find(|&number| {
                    !is_public(number) && self.open_loopback(port, number, &mut inherited).is_ok()
                })
            });
            self.loopback
                .extend(number.map(|number| (kind.clone(), number)));
        }
    }

    /// Opens both families or neither, because a client may choose either.
    fn open_loopback(
        &mut self,
        port: Port,
        number: u16,
        inherited: &mut BTreeMap<SocketAddr, TcpListener>,
    ) -> std::io::Result<()> {
        let mut listeners = Vec::new();
        for ip in [IpAddr::V4(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()] {
            let address = SocketAddr::new(ip, number);
            match inherited
                .remove(&address)
                .map_or_else(|| listen(port, address), Ok)
            {
                Err(error) if ip.is_ipv6() && lacks_ipv6(&error) => {}
                listener => listeners.push((address, listener?)),
            }
        }
        for (address, listener) in listeners {
            self.accept(port, address, listener);
        }
        Ok(())
    }

    fn addresses(&self, port: Port) -> Vec<SocketAddr> {
        let number = match port {
            Port::Http => self.options.http_port,
            Port::Https => self.options.https_port,
            Port::Internal => return vec![(Ipv4Addr::UNSPECIFIED, self.internal_port).into()],
        };
        let all = || vec![Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
        let ips = self.options.address.map_or_else(all, |ip| vec![ip]);
        ips.into_iter().map(|ip| (ip, number).into()).collect()
    }

    fn accept(&mut self, port: Port, address: SocketAddr, listener: TcpListener) {
        let listener = Arc::new(listener);
        let (socket, server, workers) =
            (listener.clone(), self.server.clone(), self.workers.clone());
        let task = tokio::spawn(async move {
            loop {
                server.wait_for_capacity().await;
                let (stream, peer) = orc_base::server::accept("proxy", &*socket).await;
                if let Ok(stream) = stream.into_std() {
                    workers.spawn(server.serve(stream, peer, port, address.port()));
                }
            }
        });
        self.open.insert((port, address), (listener, task));
    }

    /// Returns when the listening sockets are closed. Their connections stay open.
    pub(crate) async fn close(&mut self, predicate: impl Fn(Port, SocketAddr) -> bool) {
        let closed: Vec<_> = self
            .open
            .extract_if(.., |key, _| predicate(key.0, key.1))
            .collect();
        for (_, (_, task)) in closed {
            task.abort();
            let _ = task.await;
        }
    }

    pub(crate) fn is_open(&self, port: Port) -> bool {
        self.open.keys().any(|key| key.0 == port)
    }

    pub(crate) fn sockets(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.open.values().map(|(listener, _)| listener.as_fd())
    }
}

fn port_of(listener: &ListenerKind) -> Port {
    match listener {
        ListenerKind::Http => Port::Http,
        ListenerKind::Https => Port::Https,
        ListenerKind::Internal(_) => Port::Internal,
    }
}

fn serves_loopback(address: SocketAddr) -> bool {
    address.ip().is_unspecified() || address.ip().is_loopback()
}

fn lacks_ipv6(error: &std::io::Error) -> bool {
    let errno = Errno::from_io_error(error);
    matches!(errno, Some(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL))
}

pub(crate) fn bind(port: Port, address: SocketAddr) -> std::io::Result<TcpSocket> {
    let socket = if port == Port::Internal {
        orc_base::bridge_net::tcp_socket(address)?
    } else if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        let socket = TcpSocket::new_v6()?;
        sockopt::set_ipv6_v6only(&socket, true)?;
        socket
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

fn listen(port: Port, address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = bind(port, address)?;
    // Accepted sockets inherit these options.
    socket.set_nodelay(true)?;
    socket.set_keepalive(true)?;
    sockopt::set_tcp_keepidle(&socket, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(&socket, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_user_timeout(&socket, SEND_TIMEOUT.as_millis() as u32)?;
    socket.listen(BACKLOG)
}
