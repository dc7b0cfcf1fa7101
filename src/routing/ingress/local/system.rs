//! The host operations that the daemon provides to the ingress controller.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::Path;

use async_trait::async_trait;
use orc_base::Result;
use orc_base::subnet::Subnet;
use orc_host::ingress::policies::Delegation;
use orc_host::ingress::table::ListenerKind;
use orc_host::stream::Stream;

use crate::certificates::CertificateStore;

/// Lists the TCP ports on which a network namespace listens outside loopback, each with the inode of its socket.
pub type ListenerQuery = Box<dyn FnMut() -> Result<BTreeMap<u16, u32>> + Send + Sync>;

/// Access to the host's processes, sockets and packet filter.
#[async_trait]
pub trait HostSystem: Send + Sync {
    /// Starts a proxy that outlives the daemon, with this control socket.
    fn spawn_proxy(&self, socket: &Path) -> Result<()>;

    /// Whether a running proxy has this daemon's binary and settings.
    fn is_current_proxy(&self, pid: u32, socket: &Path) -> bool;

    /// The proxy's ports for HTTP and HTTPS.
    fn ports(&self) -> [u16; 2];

    /// The address on which the proxy listens; the unspecified address means all.
    fn address(&self) -> std::net::IpAddr;

    /// `None` unless services get names. Otherwise, the ports for HTTP and HTTPS that the names prefer.
    fn name_ports(&self) -> Option<[Option<u16>; 2]>;

    /// The TCP ports of the host that containers and services publish, or are about to.
    fn claimed_ports(&self) -> BTreeSet<u16>;

    /// The query keeps the namespace alive. If `guest` is a container's process, it lists only that container's sockets.
    fn listeners(&self, namespace: &Path, guest: Option<i32>) -> Result<ListenerQuery>;

    /// The subset of `ports` that ufw blocks for other hosts.
    async fn blocked_ports(&self, ports: &[u16]) -> Result<Vec<u16>>;

    /// Takes the lock that Compose commands hold on a project. The stream's first item is `false` if a
    /// command holds it.
    async fn lock_project(&self, project: &str) -> Result<Stream<bool>>;

    /// Checks that the proxy could bind the port of this entry now.
    fn check_port(&self, listener: &ListenerKind) -> Result<()>;

    /// Replaces the rules that redirect service-to-service calls to this port of the proxy.
    async fn set_redirects(&self, redirects: &[Redirect], port: u16) -> Result<()>;

    /// Tells the packet filter for which traffic the proxy enforces network policies. The implementation
    /// fills in the proxy's address.
    async fn delegate(&self, delegation: Delegation) -> Result<()>;

    /// The certificates of the cluster that this host manages.
    async fn cluster_certificates(&self) -> Result<CertificateStore>;

    /// Whether the host is still a member of a cluster.
    async fn is_in_cluster(&self) -> bool;
}

/// The calls from one network's containers that are redirected through the proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Redirect {
    /// The callers' subnet.
    pub subnet: Subnet,
    /// The host's address on that network.
    pub gateway: Ipv4Addr,
    /// The destinations to intercept.
    pub targets: BTreeSet<SocketAddrV4>,
    /// The destinations that only the proxy may admit callers to. Those that are not among `targets` are
    /// closed, and so is the same port on their containers' other addresses.
    pub protected: BTreeSet<SocketAddr>,
}
