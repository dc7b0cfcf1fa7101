//! The overlay network between nodes: routed VXLAN (RFC 7348).
//!
//! Each node owns a subnet of the cluster's pod range, and routes packets for the other nodes' subnets into a
//! VXLAN interface. Three kernel tables select the destination node. They are filled statically from the node
//! list, with no learning or ARP:
//!
//! ```text
//! route      10.1.7.0/24 via 10.1.7.0          a subnet's first address is its node's VTEP
//! neighbour  10.1.7.0 is 02:42:0a:01:07:00     the MAC is derived from that address
//! FDB        02:42:0a:01:07:00 via 192.0.2.7   the node's underlay address
//! ```
//!
//! Only the difference from the kernel's state is written, so an update affects only the traffic of the nodes
//! that changed. VXLAN is not encrypted: an encrypted cluster uses [`super::wireguard`] instead.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsFd;
use std::path::Path;

use orc_base::subnet::Subnet;
use orc_base::{Context, Error, Id, Result};
use orc_host::network::cluster::{Ipv6Prefix, PublicKey};

use crate::addressing::address::Mac;
use crate::cluster::private_key::PrivateKey;
use crate::kernel::netlink::Request;
use crate::kernel::netns;
use crate::kernel::route::{self, Link, Rtnetlink, VxlanConfig};
use crate::model::{Endpoint, Sandbox};

/// In bytes: the Ethernet, IP, UDP and VXLAN headers.
pub const VXLAN_OVERHEAD: u32 = 50;

/// In bytes: the IPv4, UDP and WireGuard headers, and the authentication tag.
const WIREGUARD_OVERHEAD: u32 = 60;

/// The UDP port for VXLAN (RFC 7348, 8), which WireGuard uses too.
pub const PORT: u16 = 4789;

pub(crate) const VXLAN_INTERFACE_PREFIX: &str = "orc-vx";
pub(crate) const WIREGUARD_INTERFACE_PREFIX: &str = "orc-wg";
/// The interface of the tunnel for external clients.
pub(crate) const CLIENT_INTERFACE: &str = "orc-clients";

/// The overlay as one node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Overlay {
    /// The VXLAN network identifier, less than 2^24.
    pub vni: u32,
    /// The UDP port on every node.
    pub port: u16,
    /// This node's underlay address.
    pub address: Ipv4Addr,
    /// The underlay MTU minus [`Transport::overhead`].
    pub mtu: u32,
    /// The pod range of the whole cluster.
    pub cluster: Subnet,
    /// This node's pod subnet.
    pub local_pods: Subnet,
    pub peers: Vec<Peer>,
    pub transport: Transport,
    /// The prefix of a dual-stack cluster. Only WireGuard carries IPv6.
    pub ipv6: Option<Ipv6Prefix>,
}

/// The encapsulation of an overlay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Transport {
    Vxlan,
    /// Encrypted. While this node has no key, nothing passes.
    WireGuard(Option<PrivateKey>),
}

impl Transport {
    /// The encapsulation overhead per packet, in bytes.
    pub fn overhead(&self) -> u32 {
        match self {
            Self::Vxlan => VXLAN_OVERHEAD,
            Self::WireGuard(_) => WIREGUARD_OVERHEAD,
        }
    }
}

/// Another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The node's underlay address.
    pub address: Ipv4Addr,
    /// The node's pod subnet.
    pub pods: Subnet,
    /// The node's WireGuard key.
    pub key: Option<PublicKey>,
}

impl Overlay {
    pub fn interface(&self) -> String {
        let prefix = match self.transport {
            Transport::Vxlan => VXLAN_INTERFACE_PREFIX,
            Transport::WireGuard(_) => WIREGUARD_INTERFACE_PREFIX,
        };
        format!("{prefix}{:x}", self.vni)
    }

    /// The addresses at which pods reach the other nodes.
    pub(crate) fn peer_addresses(&self) -> BTreeSet<Ipv4Addr> {
        let addresses = |peer: &Peer| [peer.address, peer.pods.address(), peer.pods.first_host()];
        self.peers.iter().flat_map(addresses).collect()
    }

    /// Rejects an invalid VNI, and node subnets that overlap or lie outside the cluster range.
    pub fn check(&self) -> Result<()> {
        if self.vni >= 1 << 24 {
            let vni = self.vni;
            return Err(Error::invalid(format!(
                "invalid VXLAN ID {vni}: must be less than 2^24"
            )));
        }
        let local = Peer {
            address: self.address,
            pods: self.local_pods,
            key: None,
        };
        let mut nodes: Vec<&Peer> = std::iter::once(&local).chain(&self.peers).collect();
        for node in &nodes {
            if !self.cluster.covers(node.pods) {
                return Err(Error::invalid(format!(
                    "subnet {} of node {} is outside the cluster address range {}",
                    node.pods, node.address, self.cluster
                )));
            }
        }
        // Subnets are either nested or disjoint, so after sorting it is enough to compare neighbours.
        nodes.sort_by_key(|node| (node.pods.address(), node.pods.prefix()));
        match nodes
            .windows(2)
            .find(|pair| pair[0].pods.overlaps(pair[1].pods))
        {
            Some(pair) => Err(Error::invalid(format!(
                "nodes {} and {} have overlapping subnets at {}",
                pair[0].address, pair[1].address, pair[1].pods
            ))),
            None => Ok(()),
        }
    }

    /// The link alias. It includes the settings, so that a change can be detected.
    fn alias(&self, tag: &str) -> String {
        let Self { port, address, .. } = self;
        format!("{tag}:overlay {address} {port}")
    }

    /// Removes the daemon's other overlay interfaces and brings this one up. If it is missing, `create` is
    /// called with the alias to set.
    pub(super) fn ensure_link(
        &self,
        routes: &mut Rtnetlink,
        tag: &str,
        create: impl FnOnce(&mut Rtnetlink, &str) -> Result<()>,
    ) -> Result<Link> {
        let (name, alias) = (self.interface(), self.alias(tag));
        let context = || format!("set up overlay interface {name}");
        for other in own_links(routes, tag)? {
            if other.name != name || other.alias.as_deref() != Some(&alias) {
                routes.delete_links(&[other.index]).context(context)?;
            }
        }
        if routes.link(&name)?.is_none() {
            create(routes, &alias).context(context)?;
        }
        let link = routes.require_link(&name)?;
        if link.alias.as_deref() != Some(&alias) {
            return Err(Error::conflict(format!(
                "interface {name} already exists and does not belong to this daemon; remove it"
            )));
        }
        let disabled = if self.ipv6.is_some() { "0" } else { "1" };
        netns::ensure_sysctl(&format!("net/ipv6/conf/{name}/disable_ipv6"), disabled)?;
        // Lets replies to this host's 127.0.0.1 through, as on the bridges.
        netns::ensure_sysctl(&format!("net/ipv4/conf/{name}/route_localnet"), "1")?;
        let up = vec![
            route::set_mtu(&name, self.mtu),
            route::add_address(link.index, vtep(self.local_pods).0, 32),
            route::set_up(&name),
        ];
        routes.apply(up).context(context)?;
        Ok(link)
    }

    fn vxlan_config(&self) -> VxlanConfig {
        VxlanConfig {
            vni: self.vni,
            port: self.port,
            address: self.address,
            mac: vtep(self.local_pods).1,
            mtu: self.mtu,
        }
    }
}

/// The IP and MAC address of the tunnel endpoint of the node that owns `pods`.
pub(super) fn vtep(pods: Subnet) -> (Ipv4Addr, Mac) {
    (pods.address(), Mac::from_address(pods.address()))
}

/// The routes, neighbour entries and FDB entries of an interface.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct ForwardingTables {
    routes: BTreeSet<(Subnet, Ipv4Addr)>,
    neighbours: BTreeSet<(Ipv4Addr, Mac)>,
    fdb: BTreeSet<(Mac, Ipv4Addr)>,
}

impl ForwardingTables {
    fn from_peers(peers: &[Peer]) -> Self {
        let mut tables = Self::default();
        for peer in peers {
            let (address, mac) = vtep(peer.pods);
            tables.routes.insert((peer.pods, address));
            tables.neighbours.insert((address, mac));
            tables.fdb.insert((mac, peer.address));
        }
        tables
    }

    fn read(routes: &mut Rtnetlink, link: u32) -> Result<Self> {
        let mut tables = Self::default();
        for route in routes
            .routes()?
            .into_iter()
            .filter(|route| route.main_table)
        {
            if let (true, Some(gateway)) = (route.link == link, route.gateway) {
                tables.routes.insert((route.subnet, gateway));
            }
        }
        for (address, mac) in routes.neighbours(link)? {
            if let IpAddr::V4(address) = address {
                tables.neighbours.insert((address, mac));
            }
        }
        for (mac, address) in routes.fdb_entries(link)? {
            tables.fdb.insert((mac, address));
        }
        Ok(tables)
    }

    /// The requests that turn `self` into `desired`. A route is added after its neighbour and FDB entries,
    /// and deleted before them.
    fn diff(&self, desired: &Self, link: u32) -> Vec<Request> {
        let mut requests = Vec::new();
        let delete =
            |(subnet, gateway): &(Subnet, Ipv4Addr)| route::delete_route(link, *subnet, *gateway);
        requests.extend(self.routes.difference(&desired.routes).map(delete));
        for (mac, address) in self.fdb.difference(&desired.fdb) {
            requests.push(route::delete_fdb_entry(link, *mac, *address));
        }
        for (address, _) in self.neighbours.difference(&desired.neighbours) {
            requests.push(route::delete_neighbour(link, *address));
        }
        for (mac, address) in desired.fdb.difference(&self.fdb) {
            requests.push(route::add_fdb_entry(link, *mac, *address));
        }
        for (address, mac) in desired.neighbours.difference(&self.neighbours) {
            requests.push(route::add_neighbour(link, *address, *mac));
        }
        let add =
            |(subnet, gateway): &(Subnet, Ipv4Addr)| route::add_route(link, *subnet, *gateway);
        requests.extend(desired.routes.difference(&self.routes).map(add));
        requests
    }
}

/// Reconciles the kernel's VXLAN state with `overlay`. `tag` identifies this daemon's links.
pub(crate) fn ensure(routes: &mut Rtnetlink, tag: &str, overlay: &Overlay) -> Result<()> {
    overlay.check()?;
    let name = overlay.interface();
    let context = || format!("set up overlay interface {name}");
    let link = overlay.ensure_link(routes, tag, |routes, alias| {
        routes.apply(vec![
            route::create_vxlan(&name, &overlay.vxlan_config()),
            route::set_alias(&name, alias),
        ])
    })?;
    let tables = ForwardingTables::read(routes, link.index)?;
    let requests = tables.diff(&ForwardingTables::from_peers(&overlay.peers), link.index);
    routes.apply(requests).context(context)
}

/// Routes `cluster` through this endpoint of a container, even if another endpoint has the default route.
pub(crate) fn add_container_route(
    namespace: &Path,
    endpoint: &Endpoint,
    cluster: Subnet,
) -> Result<()> {
    let Some(gateway) = endpoint.gateway else {
        return Ok(());
    };
    netns::run_in(netns::open(namespace)?.as_fd(), || {
        let mut routes = Rtnetlink::open()?;
        let index = routes.require_link(&endpoint.interface)?.index;
        routes.apply(vec![route::add_route(index, cluster, gateway)])
    })
}

/// Lowers the MTU of a container's interface on `network`. The host end is left alone, since it would drop
/// packets of the old size.
pub(crate) fn lower_container_mtu(sandbox: &Sandbox, network: &Id, mtu: u32) -> Result<()> {
    let Some(endpoint) = sandbox.endpoint(network) else {
        return Ok(());
    };
    netns::run_in(netns::open(&sandbox.namespace)?.as_fd(), || {
        let mut routes = Rtnetlink::open()?;
        let mtu = mtu.min(routes.require_link(&endpoint.interface)?.mtu);
        routes.apply(vec![route::set_mtu(&endpoint.interface, mtu)])
    })
}

/// Removes all overlay interfaces of this daemon. Idempotent.
pub(crate) fn remove(routes: &mut Rtnetlink, tag: &str) -> Result<()> {
    let links: Vec<u32> = own_links(routes, tag)?
        .iter()
        .map(|link| link.index)
        .collect();
    match links.is_empty() {
        true => Ok(()),
        false => routes
            .delete_links(&links)
            .context(|| "remove the overlay interface"),
    }
}

pub(crate) fn own_links(routes: &mut Rtnetlink, tag: &str) -> Result<Vec<Link>> {
    let prefix = format!("{tag}:overlay ");
    let mut links = routes.links()?;
    links.retain(|link| {
        link.alias
            .as_deref()
            .is_some_and(|alias| alias.starts_with(&prefix))
    });
    Ok(links)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overlay(peers: &[(&str, &str)]) -> Overlay {
        let peer = |(address, pods): &(&str, &str)| Peer {
            address: address.parse().unwrap(),
            pods: pods.parse().unwrap(),
            key: None,
        };
        Overlay {
            vni: 4096,
            port: 4789,
            address: "192.0.2.1".parse().unwrap(),
            mtu: 1450,
            cluster: "10.1.0.0/16".parse().unwrap(),
            local_pods: "10.1.0.0/24".parse().unwrap(),
            peers: peers.iter().map(peer).collect(),
            transport: Transport::Vxlan,
            ipv6: None,
        }
    }

    #[test]
    fn rejects_invalid_node_subnets() {
        let error = |peers: &[(&str, &str)]| overlay(peers).check().unwrap_err().to_string();
        assert!(overlay(&[("192.0.2.2", "10.1.1.0/24")]).check().is_ok());
        assert_eq!(
            error(&[("192.0.2.2", "10.2.0.0/24")]),
            "subnet 10.2.0.0/24 of node 192.0.2.2 is outside the cluster address range 10.1.0.0/16"
        );
        assert_eq!(
            error(&[("192.0.2.2", "10.1.4.0/22"), ("192.0.2.3", "10.1.6.0/24")]),
            "nodes 192.0.2.2 and 192.0.2.3 have overlapping subnets at 10.1.6.0/24"
        );
        assert_eq!(
            error(&[("192.0.2.2", "10.1.0.0/24")]),
            "nodes 192.0.2.1 and 192.0.2.2 have overlapping subnets at 10.1.0.0/24"
        );
    }

    #[test]
    fn diff_contains_only_changes() {
        let tables = |peers: &[(&str, &str)]| ForwardingTables::from_peers(&overlay(peers).peers);
        let diff = |from: &ForwardingTables, to: &ForwardingTables| -> Vec<String> {
            let requests = from.diff(to, 7);
            requests
                .iter()
                .map(|request| request.description().to_owned())
                .collect()
        };
        let two = tables(&[("192.0.2.2", "10.1.2.0/24"), ("192.0.2.3", "10.1.3.0/24")]);
        let moved = tables(&[("192.0.2.2", "10.1.2.0/24"), ("192.0.2.9", "10.1.3.0/24")]);
        let other = tables(&[("192.0.2.2", "10.1.2.0/24"), ("192.0.2.9", "10.1.4.0/24")]);
        assert!(diff(&two, &two).is_empty());
        assert_eq!(
            diff(&two, &moved),
            [
                "delete FDB entry for 02:42:0a:01:03:00 via 192.0.2.3",
                "add FDB entry for 02:42:0a:01:03:00 via 192.0.2.9"
            ]
        );
        assert_eq!(
            diff(&moved, &other),
            [
                "delete route to 10.1.3.0/24 via 10.1.3.0",
                "delete FDB entry for 02:42:0a:01:03:00 via 192.0.2.9",
                "delete neighbour 10.1.3.0",
                "add FDB entry for 02:42:0a:01:04:00 via 192.0.2.9",
                "add neighbour 10.1.4.0",
                "add route to 10.1.4.0/24 via 10.1.4.0"
            ]
        );
    }
}
