//! The test harness: a simulated host in its own network namespace, with helpers for test servers and
//! clients.

use std::io::Read;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use orc_base::{Id, Result};
use tokio::io::AsyncWriteExt;
use tokio::runtime::Runtime;

use crate::kernel::netns;
use crate::kernel::route::{self, Rtnetlink};
use crate::model::{AttachRequest, EndpointSpec, Network, NetworkSpec, PortSpec, Sandbox};
use crate::ports::port;
use crate::{Config, Net};

/// Generous, because other tests may be running in parallel.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait before concluding that there is no response.
const NO_RESPONSE_TIMEOUT: Duration = Duration::from_millis(300);

/// The LAN addresses of the simulated host and of its neighbour.
pub(super) const HOST: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
pub(super) const NEIGHBOUR: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
pub(super) const HOST6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);
pub(super) const NEIGHBOUR6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 2);

/// A simulated host. The field order matters for dropping: the network layer, then its runtime, then the
/// directory.
pub(super) struct TestEnv {
    pub(super) net: Net,
    runtime: Runtime,
    pub(super) dir: NamespaceDir,
}

/// A temporary directory for pinned namespaces and files. Dropping it unpins and removes them.
pub(super) struct NamespaceDir {
    directory: tempfile::TempDir,
}

impl NamespaceDir {
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(super) fn config(&self) -> Config {
        let mut config = Config::new(self.path("ns"));
        config.resolv_conf = self.path("resolv.conf");
        config
    }
}

impl Drop for NamespaceDir {
    fn drop(&mut self) {
        for directory in [self.path("ns"), self.directory.path().to_owned()] {
            for entry in orc_base::fs::list(&directory).unwrap_or_default() {
                if netns::open(&entry).is_ok() {
                    let _ = netns::remove(&entry);
                }
            }
        }
    }
}

/// Runs `test` on a new simulated host.
pub(super) fn with_test_env(test: impl FnOnce(&mut TestEnv) + Send) {
    let dir = NamespaceDir {
        directory: tempfile::tempdir().unwrap(),
    };
    let host = dir.path("machine");
    netns::create(&host).unwrap();
    let namespace = netns::open(&host).unwrap();
    netns::run_in(namespace.as_fd(), || {
        std::fs::write(dir.path("resolv.conf"), "nameserver 127.0.0.1\n")?;
        // The runtime's threads inherit this thread's namespace.
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()?;
        let net = runtime.block_on(Net::open(dir.config()))?;
        let mut env = TestEnv { net, runtime, dir };
        test(&mut env);
        Ok(())
    })
    .unwrap();
}

impl TestEnv {
    /// Blocks on `work`.
    pub(super) fn run<T>(&self, work: impl Future<Output = T>) -> T {
        self.runtime.block_on(work)
    }

    /// Runs `work` in the background.
    pub(super) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(work);
    }

    /// Simulates killing the daemon and starting a new one.
    pub(super) fn restart(&mut self) {
        let ports: Vec<_> = self
            .net
            .sandboxes()
            .into_iter()
            .flat_map(|sandbox| sandbox.ports.into_iter().chain(sandbox.relayed))
            .collect();
        let net = self.run(Net::open(self.dir.config())).unwrap();
        drop(std::mem::replace(&mut self.net, net));
        // A killed process would lose its sockets immediately, but these threads close them asynchronously.
        wait_until("the old daemon's ports are free", || {
            ports.iter().all(|port| port::reserve_exact(*port).is_ok())
        });
    }

    pub(super) fn network(&self, name: &str) -> Network {
        self.network_with(name, |_| {})
    }

    pub(super) fn network_with(
        &self,
        name: &str,
        change: impl FnOnce(&mut NetworkSpec),
    ) -> Network {
        let mut spec = NetworkSpec::new(Id::random(), name.parse().unwrap());
        change(&mut spec);
        self.run(self.net.create_network(spec)).unwrap()
    }

    /// Creates a namespace, and returns a request to attach it to `networks`.
    pub(super) fn request(&self, name: &str, networks: &[&Network]) -> AttachRequest {
        let container = Id::random();
        let namespace = self.run(self.net.create_namespace(&container)).unwrap();
        AttachRequest {
            container,
            name: name.parse().unwrap(),
            namespace,
            endpoints: networks
                .iter()
                .map(|network| EndpointSpec::new(network.id.clone()))
                .collect(),
            ports: vec![],
            dns: vec![],
            allow_forwarding: false,
        }
    }

    pub(super) fn container(&self, name: &str, networks: &[&Network]) -> Sandbox {
        self.container_with_ports(name, networks, vec![])
    }

    pub(super) fn container_with_ports(
        &self,
        name: &str,
        networks: &[&Network],
        ports: Vec<PortSpec>,
    ) -> Sandbox {
        let mut request = self.request(name, networks);
        request.ports = ports;
        self.run(self.net.attach(request)).unwrap()
    }

    /// Creates another host on the LAN, whose default route is through this one.
    pub(super) fn neighbour(&self) -> PathBuf {
        let path = self.dir.path("neighbour");
        netns::create(&path).unwrap();
        let namespace = netns::open(&path).unwrap();
        let peer = route::VethPeer {
            namespace: namespace.as_fd(),
            name: "eth0",
            mac: "02:00:00:00:00:02".parse().unwrap(),
        };
        let mut routes = Rtnetlink::open().unwrap();
        let veth = route::create_veth("wire0", 0, 1500, &peer);
        routes.apply(vec![veth, route::set_up("wire0")]).unwrap();
        let index = routes.require_link("wire0").unwrap().index;
        // Like container namespaces, test namespaces disable IPv6 on new links.
        netns::ensure_sysctl("net/ipv6/conf/wire0/disable_ipv6", "0").unwrap();
        routes
            .apply(vec![
                route::add_address(index, HOST, 24),
                route::add_address(index, HOST6, 64),
            ])
            .unwrap();
        in_namespace(&path, || {
            let mut routes = Rtnetlink::open()?;
            let index = routes.require_link("eth0")?.index;
            netns::ensure_sysctl("net/ipv6/conf/eth0/disable_ipv6", "0")?;
            routes.apply(vec![
                route::set_up("eth0"),
                route::add_address(index, NEIGHBOUR, 24),
                route::add_address(index, NEIGHBOUR6, 64),
                route::add_default_route(index, HOST),
                route::add_default_route(index, HOST6),
            ])
        })
        .unwrap();
        path
    }

    /// Starts TCP and UDP servers that respond with `name`, the protocol and the client's address.
    pub(super) fn serve(&self, ns_path: &Path, name: &str, port: u16) {
        self.serve_at(ns_path, name, Ipv4Addr::UNSPECIFIED, port);
    }

    /// Like [`TestEnv::serve`], but for IPv6 clients only.
    pub(super) fn serve6(&self, ns_path: &Path, name: &str, port: u16) {
        in_namespace(ns_path, || netns::ensure_sysctl("net/ipv6/bindv6only", "1")).unwrap();
        self.serve_at(ns_path, name, Ipv6Addr::UNSPECIFIED, port);
    }

    pub(super) fn serve_at(
        &self,
        ns_path: &Path,
        name: &str,
        address: impl Into<IpAddr>,
        port: u16,
    ) {
        let address = address.into();
        let (tcp, udp) = in_namespace(ns_path, || {
            let tcp = std::net::TcpListener::bind((address, port))?;
            // With the default backlog of 128, a burst of clients waits for retransmissions.
            rustix::net::listen(&tcp, 4096)?;
            let udp = UdpSocket::bind((address, port))?;
            tcp.set_nonblocking(true)?;
            udp.set_nonblocking(true)?;
            Ok((tcp, udp))
        })
        .unwrap();
        let _runtime = self.runtime.enter();
        let tcp = tokio::net::TcpListener::from_std(tcp).unwrap();
        let udp = tokio::net::UdpSocket::from_std(udp).unwrap();
        let tcp_name = format!("{name} tcp");
        self.runtime.spawn(async move {
            while let Ok((mut stream, client)) = tcp.accept().await {
                let response = format!("{tcp_name} {}", client.ip());
                let _ = stream.write_all(response.as_bytes()).await;
            }
        });
        let udp_name = format!("{name} udp");
        self.runtime.spawn(async move {
            let mut buffer = [0; 64];
            while let Ok((_, client)) = udp.recv_from(&mut buffer).await {
                let response = format!("{udp_name} {}", client.ip());
                let _ = udp.send_to(response.as_bytes(), client).await;
            }
        });
    }

    /// The path of the simulated host's own namespace.
    pub(super) fn host_namespace(&self) -> PathBuf {
        self.dir.path("machine")
    }
}

pub(super) fn in_namespace<T: Send>(
    ns_path: &Path,
    work: impl FnOnce() -> Result<T> + Send,
) -> Result<T> {
    netns::run_in(netns::open(ns_path)?.as_fd(), work)
}

/// Returns the server's TCP response to a client in the given namespace. Panics if there is none.
pub(super) fn tcp_request(ns_path: &Path, server: impl Into<IpAddr>, port: u16) -> String {
    let server = SocketAddr::new(server.into(), port);
    try_tcp(ns_path, server, RESPONSE_TIMEOUT)
        .unwrap_or_else(|| panic!("no response from {server}"))
}

/// Returns the server's UDP response to a client in the given namespace. Panics if there is none.
pub(super) fn udp_request(ns_path: &Path, server: impl Into<IpAddr>, port: u16) -> String {
    let server = SocketAddr::new(server.into(), port);
    try_udp(ns_path, server, RESPONSE_TIMEOUT)
        .unwrap_or_else(|| panic!("no response from {server}"))
}

/// Whether neither TCP nor UDP gets a response.
pub(super) fn is_unreachable(ns_path: &Path, server: impl Into<IpAddr>, port: u16) -> bool {
    let server = SocketAddr::new(server.into(), port);
    try_tcp(ns_path, server, NO_RESPONSE_TIMEOUT).is_none()
        && try_udp(ns_path, server, NO_RESPONSE_TIMEOUT).is_none()
}

fn try_tcp(ns_path: &Path, server: SocketAddr, timeout: Duration) -> Option<String> {
    in_namespace(ns_path, || {
        let mut stream = TcpStream::connect_timeout(&server, timeout)?;
        stream.set_read_timeout(Some(timeout))?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    })
    .ok()
    .filter(|response| !response.is_empty())
}

fn try_udp(ns_path: &Path, server: SocketAddr, timeout: Duration) -> Option<String> {
    let any: IpAddr = match server {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    in_namespace(ns_path, || {
        let socket = UdpSocket::bind((any, 0))?;
        socket.set_read_timeout(Some(timeout))?;
        socket.connect(server)?;
        round_trip(&socket)
    })
    .ok()
}

/// Sends one datagram on a connected socket and returns the response.
pub(super) fn round_trip(socket: &UdpSocket) -> Result<String> {
    socket.send(b"hello")?;
    let mut buffer = [0; 256];
    let length = socket.recv(&mut buffer)?;
    Ok(String::from_utf8_lossy(&buffer[..length]).into_owned())
}

/// Polls `condition`, and panics on timeout.
pub(super) fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    let start = std::time::Instant::now();
    while !condition() {
        assert!(
            start.elapsed() < RESPONSE_TIMEOUT,
            "timed out waiting until {description}"
        );
        std::thread::sleep(Duration::from_millis(10));
    }
}
