//! The cluster network configuration that a node receives.
//!
//! A [`ClusterNetwork`] is the complete desired state, and replaces the previous one. All addresses are IPv4;
//! see [`DualStack`] for IPv6.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddrV4};
use std::str::FromStr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::BoxFuture;
use orc_base::subnet::{Subnet, Subnet6};
use orc_base::{Error, Result};
use serde::{Deserialize, Serialize};

use crate::network::policy::Policies;
use crate::network::{MTU, Network, Protocol};

/// The label that holds the pod's UID, on sandboxes and containers.
pub const POD_UID: &str = "io.kubernetes.pod.uid";
/// The label that holds the pod's name.
pub const POD_NAME: &str = "io.kubernetes.pod.name";
/// The container label that holds the name of the pod's Deployment, StatefulSet, DaemonSet or Job.
pub const POD_WORKLOAD: &str = "orc.dev/workload";
/// The label that holds the pod's namespace.
pub const POD_NAMESPACE: &str = "io.kubernetes.pod.namespace";
/// The label that holds a container's name within its pod.
pub const POD_CONTAINER: &str = "io.kubernetes.container.name";

/// Docker's label that holds the stack's name, on every object of a stack.
pub const STACK: &str = "com.docker.stack.namespace";

/// The name of the local network that a node's pods are attached to.
pub const POD_NETWORK: &str = "orc-pods";

/// A label or annotation of a service. With the value `keep`, its node ports use
/// [`NodePortClients::Preserved`].
pub const CLIENT_ADDRESS: &str = "orc.dev/client-address";
/// The UDP port of the tunnel that preserves client addresses, inside the overlay.
pub const CLIENT_TUNNEL_PORT: u16 = 4788;

/// The driver name of a cluster's networks.
pub const OVERLAY: &str = "overlay";

/// Asks the managers for the cluster's overlay networks.
pub type ListOverlays = Arc<dyn Fn() -> BoxFuture<'static, Result<Vec<Network>>> + Send + Sync>;

/// Whether the options of an overlay network ask for encryption.
pub fn is_encrypted(options: &BTreeMap<String, String>) -> bool {
    options
        .get("encrypted")
        .is_some_and(|value| value != "false")
}

/// The MTU of the path between nodes, if the options of an overlay network set one. As in Swarm, 0 is the default.
pub fn path_mtu(options: &BTreeMap<String, String>) -> Result<Option<u32>> {
    let text = options.get(MTU).map_or("0", String::as_str);
    match text.parse() {
        Ok(0) => Ok(None),
        Ok(mtu @ 576..=65_535) => Ok(Some(mtu)),
        _ => Err(Error::invalid(format!(
            "invalid {MTU} {text:?}: must be between 576 and 65535"
        ))),
    }
}

/// The cluster's network, as seen by one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterNetwork {
    /// The cluster-wide pod subnet.
    pub pods: Subnet,
    /// This node.
    #[serde(rename = "own")]
    pub local_node: Member,
    /// All other nodes.
    pub peers: Vec<Member>,
    /// The UDP port of the overlay, if it is not the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_port: Option<u16>,
    /// Whether the overlay is WireGuard instead of VXLAN.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypted: bool,
    /// The service ports to load-balance.
    pub services: Vec<ServicePort>,
    /// The cluster's DNS domain.
    pub domain: String,
    /// The DNS records of services.
    pub names: Vec<ServiceName>,
    /// Isolated networks: a member accepts traffic only from members of its own segments. A pod in no segment
    /// accepts all traffic.
    #[serde(default)]
    pub segments: Vec<Segment>,
    /// The network policies of this node's pods.
    #[serde(default, skip_serializing_if = "Policies::is_empty")]
    pub policies: Policies,
    /// Set in a dual-stack cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<DualStack>,
}

/// The IPv6 part of a cluster's network. Its addresses are stored without the prefix, as IPv4 addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DualStack {
    /// The prefix of all addresses. A pod's IPv6 address is this prefix followed by its IPv4 address.
    pub prefix: Ipv6Prefix,
    /// The ports of the services that have IPv6 addresses.
    pub services: Vec<ServicePort>,
    /// The DNS records of those services.
    pub names: Vec<ServiceName>,
}

/// A /96 prefix, which leaves room for an IPv4 address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ipv6Prefix(pub Ipv6Addr);

impl Ipv6Prefix {
    /// The prefix length in bits.
    pub const LENGTH: u8 = 96;

    /// The IPv6 address that ends in `address`.
    pub fn embed(self, address: Ipv4Addr) -> Ipv6Addr {
        (self.0.to_bits() | u128::from(address.to_bits())).into()
    }

    /// The inverse of [`Self::embed`]; `None` for an address with another prefix.
    pub fn extract(self, address: Ipv6Addr) -> Option<Ipv4Addr> {
        let rest = u32::try_from(address.to_bits() ^ self.0.to_bits());
        rest.ok().map(Ipv4Addr::from)
    }

    /// [`Self::embed`] for a subnet.
    pub fn subnet(self, subnet: Subnet) -> Subnet6 {
        Subnet6::containing(self.embed(subnet.address()), subnet.prefix() + Self::LENGTH)
            .expect("an IPv4 prefix has at most 32 bits")
    }
}

/// A node of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Member {
    /// The address at which other nodes reach it.
    pub address: Ipv4Addr,
    /// The node's pod subnet.
    pub pods: Subnet,
    /// The node's WireGuard key, once it has published one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<PublicKey>,
}

/// A WireGuard public key, written in Base64 as by wg(8).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct PublicKey(pub [u8; 32]);

impl FromStr for PublicKey {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let bytes = STANDARD.decode(text).ok();
        let key = bytes.and_then(|bytes| bytes.try_into().ok()).map(Self);
        key.ok_or_else(|| Error::invalid("invalid WireGuard key: expected 32 bytes in Base64"))
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&STANDARD.encode(self.0))
    }
}

impl TryFrom<String> for PublicKey {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}

impl From<PublicKey> for String {
    fn from(key: PublicKey) -> Self {
        key.to_string()
    }
}

/// Kubernetes' default timeout of session affinity.
pub const DEFAULT_AFFINITY_SECONDS: u32 = 10_800;

/// One port of a service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ServicePort {
    /// The service's cluster IPs.
    pub addresses: Vec<Ipv4Addr>,
    /// The port on `addresses`. With 0 they are virtual IPs: all ports and protocols are forwarded to the
    /// same port of an endpoint.
    pub port: u16,
    pub protocol: Protocol,
    /// The port on all addresses of every node.
    pub node_port: Option<u16>,
    /// Bind the node port to 127.0.0.1 only, for processes on the node itself.
    #[serde(default)]
    pub loopback: bool,
    /// Whether the node also takes IPv6 clients on the node port, and proxies them to these endpoints.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub relays_ipv6: bool,
    /// The backends. If there are none, connections are rejected.
    pub endpoints: Vec<SocketAddrV4>,
    /// Whether a client keeps its endpoint.
    #[serde(rename = "remembers_clients")]
    pub session_affinity: bool,
    /// How long after its last connection it does so, unless that is [`DEFAULT_AFFINITY_SECONDS`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affinity_seconds: Option<u32>,
    #[serde(default, skip_serializing_if = "NodePortClients::is_any")]
    pub clients: NodePortClients,
}

/// Which clients a node port serves, and whether their addresses are preserved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodePortClients {
    /// All clients. External ones are masqueraded if the endpoint is on another node.
    #[default]
    Any,
    /// All clients. External ones keep their source address.
    Preserved,
    /// Only pods. For them, this overrides another entry with the same node port.
    Pods,
}

impl NodePortClients {
    fn is_any(&self) -> bool {
        *self == Self::Any
    }
}

/// The DNS records of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceName {
    pub namespace: String,
    pub name: String,
    pub target: NameTarget,
    /// For a headless service, these have the endpoints' numbers.
    pub ports: Vec<PortName>,
    /// The current endpoints.
    pub hosts: Vec<EndpointName>,
}

/// What a service's name resolves to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NameTarget {
    /// The service's cluster IPs.
    Addresses(Vec<Ipv4Addr>),
    /// The addresses of all endpoints, as for a headless service.
    Hosts,
    /// Another DNS name, inside or outside the cluster.
    Name(String),
}

/// A port in the SRV records of a service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PortName {
    /// Unique within the service. A service's only port may have an empty name.
    pub name: String,
    pub protocol: Protocol,
    pub port: u16,
}

/// The members of one network, across all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Segment {
    pub name: String,
    /// Whether the network has no external access.
    pub internal: bool,
    /// The addresses of its pods, attached containers and virtual IPs, sorted.
    pub pods: Vec<Ipv4Addr>,
    /// The DNS names that its members resolve, in lower case.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub names: BTreeMap<String, Vec<Ipv4Addr>>,
    /// The namespaces that have a service on it, sorted. Of the pods that are on no network, only theirs reach it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
}

/// A running standalone container on an attachable overlay network.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AttachedContainer {
    /// The name of the network.
    pub network: String,
    /// Whether that network is internal.
    pub internal: bool,
    /// The container's address, from its node's pod subnet.
    pub address: Ipv4Addr,
    /// The container's DNS names in lower case, starting with its own name.
    pub names: Vec<String>,
}

/// An endpoint of a service, as DNS sees it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EndpointName {
    pub address: Ipv4Addr,
    /// The endpoint's hostname within the service, if it has one.
    pub name: Option<String>,
}
