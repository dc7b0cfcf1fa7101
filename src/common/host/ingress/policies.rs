//! NetworkPolicy enforcement in the proxy. Policies apply between a request's client and its endpoint, as if
//! the two were connected directly.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};

use orc_base::subnet::Subnet;
use serde::{Deserialize, Serialize};

use crate::network::Protocol;
use crate::network::cluster::Ipv6Prefix;
use crate::network::policy::AllowRule;

/// The GID of the proxy process, by which the packet filter recognizes its connections. Neither Debian nor
/// systemd allocates it.
pub const PROXY_GID: u32 = 65530;

/// The policies that affect a cluster's routes. Pods are identified by their IPv4 address.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RoutePolicies {
    /// The pod subnets of the nodes, sorted.
    pub subnets: Vec<Subnet>,
    /// The prefix of a dual-stack cluster.
    pub ipv6: Option<Ipv6Prefix>,
    /// One entry per policy and direction. `ingress` and `egress` hold indexes into this list.
    pub rules: Vec<Vec<AllowRule>>,
    /// The endpoints that are isolated for ingress.
    pub ingress: BTreeMap<Ipv4Addr, Vec<usize>>,
    /// The pods that are isolated for egress.
    pub egress: BTreeMap<Ipv4Addr, Vec<usize>>,
    /// Isolated endpoints that admit the proxy, and therefore every client that is not a pod.
    pub public: BTreeSet<SocketAddr>,
}

impl RoutePolicies {
    /// Maps an address to its pod's IPv4 address, or `None` if it is not a pod's. The first two addresses of
    /// a subnet belong to the node.
    pub fn pod_address(&self, address: IpAddr) -> Option<Ipv4Addr> {
        let address = match address {
            IpAddr::V4(address) => address,
            IpAddr::V6(address) => self.ipv6?.extract(address)?,
        };
        let subnet = self.subnets.get(
            self.subnets
                .partition_point(|subnet| subnet.last() < address),
        )?;
        (address > subnet.first_host()).then_some(address)
    }

    /// Whether a client may reach an endpoint. A `client` of `None` means the proxy itself.
    pub fn allows(&self, client: Option<IpAddr>, endpoint: SocketAddr) -> bool {
        let target = self.pod_address(endpoint.ip());
        let ingress = target.and_then(|pod| self.ingress.get(&pod));
        let Some(client) = client.map(|address| address.to_canonical()) else {
            return ingress.is_none() || self.public.contains(&endpoint);
        };
        let passes = |policies: Option<&Vec<usize>>, peer, pod| {
            policies.is_none_or(|indexes| {
                self.rules_for(indexes, endpoint.port())
                    .any(|rule| rule.has_peer(peer, pod))
            })
        };
        let Some(caller) = self.pod_address(client) else {
            return self.public.contains(&endpoint) || passes(ingress, client, None);
        };
        // An `ipBlock` applies to the family that the client dialled.
        let destination = match (client, target, self.ipv6) {
            (IpAddr::V4(_), Some(pod), _) => pod.into(),
            (IpAddr::V6(_), Some(pod), Some(prefix)) => prefix.embed(pod).into(),
            _ => endpoint.ip(),
        };
        target == Some(caller)
            || passes(ingress, client, Some(caller))
                && passes(self.egress.get(&caller), destination, target)
    }

    /// The rules of the given policies that cover a TCP port.
    pub fn rules_for(&self, policies: &[usize], port: u16) -> impl Iterator<Item = &AllowRule> {
        let rules = policies
            .iter()
            .filter_map(|index| self.rules.get(*index))
            .flatten();
        rules.filter(move |rule| rule.has_port(Protocol::Tcp.number(), port))
    }
}

/// Traffic that a node's packet filter lets through because the proxy enforces the policies on it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Delegation {
    /// The address of the public listeners, or `None` if they bind all addresses.
    pub address: Option<IpAddr>,
    /// The ports of the public listeners.
    pub ports: Vec<u16>,
    /// The port for intercepted calls.
    pub internal_port: Option<u16>,
    /// The destination addresses of intercepted calls, grouped by upstream.
    pub intercepted: Vec<Vec<SocketAddrV4>>,
    /// The keys of [`RoutePolicies::egress`].
    pub callers: BTreeSet<Ipv4Addr>,
    /// The keys of [`RoutePolicies::ingress`].
    pub endpoints: BTreeSet<Ipv4Addr>,
}
