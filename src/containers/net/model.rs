//! The data types that the engine exchanges with the network layer.
//!
//! The `…Spec` types and [`AttachRequest`] are requests, in which `None` leaves a choice to this layer.
//! [`Network`], [`Sandbox`] and [`Endpoint`] are the results. They are complete enough to rebuild or adopt
//! everything after a daemon restart.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;

use orc_base::subnet::{Address, Subnet, Subnet6};
use orc_base::{Error, Id, Name, Result};

pub use orc_host::network::{Ipv6Endpoint, Link, Protocol};
use serde::{Deserialize, Serialize};

use crate::addressing::address::Mac;
use crate::underlay::{Mode, Underlay};

/// The MTU of a network that sets none.
pub const DEFAULT_MTU: u32 = 1500;

/// Rejects an MTU outside the range that IPv4 allows.
pub fn check_mtu(mtu: u32) -> Result<u32> {
    if (68..=65_535).contains(&mtu) {
        return Ok(mtu);
    }
    Err(Error::invalid(format!(
        "invalid MTU {mtu}: must be between 68 and 65535"
    )))
}

/// A request to create a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkSpec {
    /// The default bridge name is derived from it.
    pub id: Id,
    pub name: Name,
    /// Isolates the network from other networks, host services and external DNS.
    pub internal: bool,
    /// Allocated from the address pools if `None`.
    pub subnet: Option<Subnet>,
    /// The part of the subnet from which addresses are allocated.
    pub ip_range: Option<Subnet>,
    /// The bridge's address. Defaults to the first address of the range.
    pub gateway: Option<Ipv4Addr>,
    /// Defaults to 1500.
    pub mtu: Option<u32>,
    /// The name of the bridge interface.
    pub bridge_name: Option<String>,
    /// Set for a macvlan or ipvlan network.
    pub underlay: Option<Underlay>,
    /// Its containers only answer: they open no connection to other networks or to host services.
    pub sealed: bool,
    /// Whether outbound traffic is masqueraded as the host.
    pub masquerade: bool,
    /// `None` disables IPv6.
    pub ipv6: Option<Ipv6Spec>,
    /// Addresses that are excluded from automatic allocation.
    pub reserved: Vec<IpAddr>,
    /// Whether its containers can reach each other only through published ports.
    pub isolated: bool,
    /// The default host address for published ports. `None` means all addresses.
    pub host_ip: Option<Ipv4Addr>,
}

/// The requested IPv6 configuration of a network.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Ipv6Spec {
    /// Defaults to a unique local /64 (RFC 4193) derived from the network ID.
    pub subnet: Option<Subnet6>,
    /// The part of the subnet from which addresses are allocated.
    pub ip_range: Option<Subnet6>,
    /// The bridge's address. Defaults to the first address of the range.
    pub gateway: Option<Ipv6Addr>,
}

impl NetworkSpec {
    /// A spec with default settings.
    pub fn new(id: Id, name: Name) -> Self {
        Self {
            id,
            name,
            internal: false,
            subnet: None,
            ip_range: None,
            gateway: None,
            mtu: None,
            bridge_name: None,
            underlay: None,
            sealed: false,
            masquerade: true,
            ipv6: None,
            reserved: Vec::new(),
            isolated: false,
            host_ip: None,
        }
    }
}

/// A network, with all settings resolved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    pub id: Id,
    pub name: Name,
    /// See [`NetworkSpec::internal`].
    pub internal: bool,
    pub subnet: Subnet,
    /// The part of the subnet from which addresses are allocated, if not all of it.
    pub ip_range: Option<Subnet>,
    /// The bridge's address, on which the DNS server also listens.
    pub gateway: Ipv4Addr,
    pub mtu: u32,
    /// The name of the bridge interface.
    pub bridge: String,
    /// Set for a macvlan or ipvlan network. Its gateway is an external router, or unspecified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub underlay: Option<Underlay>,
    /// See [`NetworkSpec::sealed`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sealed: bool,
    /// See [`NetworkSpec::masquerade`].
    pub masquerade: bool,
    /// `None` if IPv6 is disabled.
    #[serde(default)]
    pub ipv6: Option<IpamConfig<Ipv6Addr>>,
    /// See [`NetworkSpec::reserved`].
    #[serde(default)]
    pub reserved: Vec<IpAddr>,
    /// See [`NetworkSpec::isolated`].
    #[serde(default)]
    pub isolated: bool,
    /// See [`NetworkSpec::host_ip`].
    #[serde(default)]
    pub host_ip: Option<Ipv4Addr>,
}

impl Network {
    /// Whether it has the pods of a cluster node. The host routes their packets even to each other, so that
    /// connection tracking, NAT and policies see both directions of every connection.
    pub(crate) fn has_pods(&self) -> bool {
        self.name.as_str() == orc_host::network::cluster::POD_NETWORK
    }

    /// The interface that containers attach to: the parent if there is one, or else the bridge.
    pub(crate) fn host_interface(&self) -> &str {
        let parent = self
            .underlay
            .as_ref()
            .and_then(|underlay| underlay.parent.as_deref());
        parent.unwrap_or(&self.bridge)
    }

    pub fn ipv4(&self) -> IpamConfig<Ipv4Addr> {
        IpamConfig {
            subnet: self.subnet,
            ip_range: self.ip_range,
            gateway: self.gateway,
        }
    }
}

/// A network's address configuration for one address family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound(
    serialize = "A: Address + Serialize",
    deserialize = "A: Address + Deserialize<'de>"
))]
pub struct IpamConfig<A: Address> {
    pub subnet: Subnet<A>,
    /// The part of the subnet from which addresses are allocated, if not all of it.
    pub ip_range: Option<Subnet<A>>,
    /// The bridge's address.
    pub gateway: A,
}

/// A request to connect a container to one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointSpec {
    pub network: Id,
    /// The interface name in the container. Defaults to the first free `eth<n>`.
    pub interface: Option<String>,
    /// Whether it takes over the default route when a running container is connected.
    pub preferred: bool,
    /// A static address.
    pub address: Option<Ipv4Addr>,
    /// The static addresses of other containers. One of them is chosen only if no other is free.
    pub avoided: Vec<IpAddr>,
    /// A static MAC address. By default it is derived from the IPv4 address.
    pub mac: Option<Mac>,
    /// DNS names in addition to the container's name and short ID: the service name, aliases and hostname.
    pub names: Vec<String>,
    /// A static IPv6 address.
    pub ipv6: Option<Ipv6Addr>,
    /// Additional link-local addresses, in `169.254.0.0/16` or `fe80::/10`.
    pub link_local: Vec<IpAddr>,
    /// DNS aliases for other containers, visible only to this one.
    pub links: Vec<Link>,
}

impl EndpointSpec {
    /// A spec with default settings.
    pub fn new(network: Id) -> Self {
        Self {
            network,
            interface: None,
            preferred: false,
            address: None,
            avoided: Vec::new(),
            mac: None,
            names: Vec::new(),
            ipv6: None,
            link_local: Vec::new(),
            links: Vec::new(),
        }
    }
}

/// A container's connection to one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    pub network: Id,
    /// The interface name in the container.
    pub interface: String,
    /// The name of the host end of the veth pair.
    pub veth: String,
    /// Set for a macvlan or ipvlan interface, which has no end on the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub underlay: Option<Mode>,
    pub address: Ipv4Addr,
    /// The prefix length of the network.
    pub prefix: u8,
    /// `None` on an internal network, and unspecified for a route without a next hop.
    pub gateway: Option<Ipv4Addr>,
    /// The address of the network's DNS server. This is the bridge's address, also on an internal network.
    pub resolver: Ipv4Addr,
    pub mac: Mac,
    /// DNS names in addition to the container's name and short ID.
    pub names: Vec<String>,
    /// `None` if the network has no IPv6.
    #[serde(default)]
    pub ipv6: Option<Ipv6Endpoint>,
    /// See [`EndpointSpec::link_local`].
    #[serde(default)]
    pub link_local: Vec<IpAddr>,
    /// See [`EndpointSpec::links`].
    #[serde(default)]
    pub links: Vec<Link>,
}

impl Endpoint {
    /// All addresses, with their prefix lengths. With IPv6 this includes a link-local address, which
    /// neighbour discovery needs.
    pub(crate) fn addresses(&self) -> Vec<(IpAddr, u8)> {
        let mut all = vec![(IpAddr::V4(self.address), self.prefix)];
        if let Some(ipv6) = self.ipv6 {
            all.push((ipv6.address.into(), ipv6.prefix));
            all.push((self.mac.link_local().into(), 64));
        }
        for address in &self.link_local {
            let prefix = if address.is_ipv4() { 16 } else { 64 };
            if !all.iter().any(|(other, _)| other == address) {
                all.push((*address, prefix));
            }
        }
        all
    }
}

/// An inclusive range of ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortRange {
    first: u16,
    last: u16,
}

impl PortRange {
    /// Rejects port 0 and descending ranges.
    pub fn new(first: u16, last: u16) -> Result<Self> {
        if first == 0 || last < first {
            return Err(Error::invalid(format!(
                "invalid port range {first}-{last}: ports must be between 1 and 65535, in ascending order"
            )));
        }
        Ok(Self { first, last })
    }

    /// Rejects port 0.
    pub fn single(port: u16) -> Result<Self> {
        Self::new(port, port)
    }

    pub fn ports(self) -> impl Iterator<Item = u16> {
        self.first..=self.last
    }
}

impl fmt::Display for PortRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.first == self.last {
            true => write!(f, "{}", self.first),
            false => write!(f, "{}-{}", self.first, self.last),
        }
    }
}

/// A request to publish a container port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortSpec {
    /// `None` means all host addresses.
    pub host_ip: Option<IpAddr>,
    /// The first free port of the range is used, or any free port if `None`.
    pub host_port: Option<PortRange>,
    pub container_port: u16,
    pub protocol: Protocol,
}

/// A host port that is forwarded to a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PublishedPort {
    /// `0.0.0.0` means all IPv4 addresses, and `::` all IPv6 addresses.
    pub host_ip: IpAddr,
    pub host_port: u16,
    pub container_port: u16,
    pub protocol: Protocol,
}

impl PublishedPort {
    /// Whether the daemon may have to serve this port itself, because NAT rules cannot
    /// ([`crate::ports::relay`]).
    pub(crate) fn may_need_relay(&self) -> bool {
        self.host_ip.is_ipv6() || orc_base::bridge_net::is_separate()
    }

    /// Whether binding both ports would conflict.
    pub fn overlaps(&self, other: &PublishedPort) -> bool {
        self.protocol == other.protocol
            && self.host_port == other.host_port
            && self.host_ip.is_ipv4() == other.host_ip.is_ipv4()
            && (self.host_ip == other.host_ip
                || self.host_ip.is_unspecified()
                || other.host_ip.is_unspecified())
    }
}

/// The host's side: `5000/tcp on 0.0.0.0`.
impl fmt::Display for PublishedPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}/{} on {}",
            self.host_port, self.protocol, self.host_ip
        )
    }
}

/// A request to attach a container to its networks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AttachRequest {
    pub container: Id,
    /// Used in messages and in DNS.
    pub name: Name,
    /// From [`crate::Net::create_namespace`].
    pub namespace: PathBuf,
    /// In priority order. The first non-internal network gets the default route, and the first such network
    /// with IPv6 gets the IPv6 default route.
    pub endpoints: Vec<EndpointSpec>,
    /// The ports to publish.
    pub ports: Vec<PortSpec>,
    /// The upstream DNS servers. If empty, the host's are used.
    pub dns: Vec<IpAddr>,
    /// Disables anti-spoofing, for a router or VPN container, which needs `NET_ADMIN` anyway.
    pub allow_forwarding: bool,
}

/// The network state of an attached container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sandbox {
    pub container: Id,
    pub name: Name,
    pub namespace: PathBuf,
    /// In priority order.
    pub endpoints: Vec<Endpoint>,
    /// The published ports. They are not forwarded if the container is only on internal networks.
    pub ports: Vec<PublishedPort>,
    /// The upstream DNS servers. If empty, the host's are used.
    pub dns: Vec<IpAddr>,
    /// See [`AttachRequest::allow_forwarding`].
    #[serde(default)]
    pub forwards: bool,
    /// The listeners on `[::1]` of a container that release 0.4 or an earlier one has started.
    #[serde(default)]
    pub relayed: Vec<PublishedPort>,
}

impl Sandbox {
    /// The endpoint with the default route, which is the target of published ports.
    pub fn primary(&self) -> Option<&Endpoint> {
        self.endpoints
            .iter()
            .find(|endpoint| endpoint.gateway.is_some())
    }

    /// The endpoint with the IPv6 default route, which is the target of ports published on IPv6.
    pub fn primary_ipv6(&self) -> Option<&Endpoint> {
        self.endpoints
            .iter()
            .find(|endpoint| endpoint.ipv6.is_some_and(|ipv6| ipv6.gateway.is_some()))
    }

    /// A copy with only its bridge endpoints. The host cannot reach the others.
    pub fn bridged(&self) -> Self {
        let mut sandbox = self.clone();
        sandbox
            .endpoints
            .retain(|endpoint| endpoint.underlay.is_none());
        sandbox
    }

    /// The target addresses of published ports, IPv6 first.
    pub(crate) fn targets(&self) -> Vec<IpAddr> {
        let bridged = self.bridged();
        let ipv6 = bridged.primary_ipv6().and_then(|endpoint| endpoint.ipv6);
        let ipv6 = ipv6.map(|ipv6| IpAddr::V6(ipv6.address));
        let ipv4 = bridged
            .primary()
            .map(|endpoint| IpAddr::V4(endpoint.address));
        ipv6.into_iter().chain(ipv4).collect()
    }

    pub fn endpoint(&self, network: &Id) -> Option<&Endpoint> {
        self.endpoints
            .iter()
            .find(|endpoint| endpoint.network == *network)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_overlap_matches_bind_conflicts() {
        let port = |ip: &str, host_port, protocol| PublishedPort {
            host_ip: ip.parse().unwrap(),
            host_port,
            container_port: 80,
            protocol,
        };
        let any = port("0.0.0.0", 80, Protocol::Tcp);
        let local = port("127.0.0.1", 80, Protocol::Tcp);
        assert!(any.overlaps(&local) && local.overlaps(&any) && local.overlaps(&local));
        assert!(!local.overlaps(&port("127.0.0.2", 80, Protocol::Tcp)));
        assert!(!any.overlaps(&port("0.0.0.0", 80, Protocol::Udp)));
        assert!(!any.overlaps(&port("0.0.0.0", 81, Protocol::Tcp)));
        assert_eq!(any.to_string(), "80/tcp on 0.0.0.0");
        // IPv4 and IPv6 do not conflict.
        let any6 = port("::", 80, Protocol::Tcp);
        assert!(any6.overlaps(&port("::1", 80, Protocol::Tcp)));
        assert!(!any6.overlaps(&any) && !local.overlaps(&any6));
    }

    #[test]
    fn sandbox_round_trips_through_json() {
        let text = r#"{"container":"ID","name":"web","namespace":"/run/ns/x","endpoints":[{"network":"ID",
            "interface":"eth0","veth":"orc-0","address":"10.0.0.2","prefix":24,"gateway":"10.0.0.1",
            "resolver":"10.0.0.1","mac":"02:42:0a:00:00:02","names":["db"]}],
            "ports":[{"host_ip":"0.0.0.0","host_port":80,"container_port":8080,"protocol":"tcp"}],
            "dns":[]}"#;
        let text = text.replace("ID", &"a".repeat(64));
        let sandbox: Sandbox = serde_json::from_str(&text).unwrap();
        assert!(!sandbox.forwards && sandbox.relayed.is_empty());
        assert!(sandbox.endpoints[0].ipv6.is_none());
        let json = serde_json::to_string(&sandbox).unwrap();
        assert_eq!(serde_json::from_str::<Sandbox>(&json).unwrap(), sandbox);
        assert!(serde_json::from_str::<Sandbox>(&text.replace("02:42", "03:42")).is_err());
    }

    /// A record from version 0.1, which supported only IPv4.
    #[test]
    fn reads_legacy_network_records() {
        let text = r#"{"id":"ID","name":"front","internal":false,"subnet":"10.0.0.0/24",
            "ip_range":null,"gateway":"10.0.0.1","mtu":1500,"bridge":"orc-0","masquerade":true}"#;
        let mut network: Network =
            serde_json::from_str(&text.replace("ID", &"a".repeat(64))).unwrap();
        assert!(network.ipv6.is_none() && !network.isolated);
        network.ipv6 = Some(IpamConfig {
            subnet: "fd00::/64".parse().unwrap(),
            ip_range: None,
            gateway: "fd00::1".parse().unwrap(),
        });
        let json = serde_json::to_string(&network).unwrap();
        assert_eq!(serde_json::from_str::<Network>(&json).unwrap(), network);
    }

    #[test]
    fn rejects_invalid_port_ranges() {
        assert!(PortRange::new(0, 5).is_err());
        assert!(PortRange::new(6, 5).is_err());
        assert_eq!(PortRange::new(5, 7).unwrap().ports().count(), 3);
        assert_eq!(PortRange::single(80).unwrap().to_string(), "80");
    }
}
