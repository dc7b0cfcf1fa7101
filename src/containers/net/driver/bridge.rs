//! The bridge driver: one Linux bridge per network, and one veth pair per endpoint.
//!
//! Interface names are derived from IDs. Each link's alias records its owner
//! (`<tag>:<network or container id>`), and links without this daemon's tag are never touched. Isolation
//! between networks is in [`crate::firewall::rules`].
//!
//! IPv6 is disabled on the links of an IPv4-only network. Links of an IPv6 network get only static addresses:
//! router advertisements are ignored, and orc assigns the link-local address itself so that it is usable
//! immediately.

use std::net::IpAddr;
use std::os::fd::OwnedFd;

use ipnet::IpNet;
use orc_base::error::excerpt;
use orc_base::{Error, Id, Result};
use tokio::sync::oneshot;

use crate::addressing::address::Mac;
use crate::driver::reaper::Reaper;
use crate::driver::{Driver, EndpointTarget};
use crate::kernel::netlink;
use crate::kernel::netns::{self, Ipv6Sysctls};
use crate::kernel::route::{self, Link, Rtnetlink, VethPeer};
use crate::model::{Endpoint, Network};

/// `IFNAMSIZ` minus the terminating NUL.
const MAX_NAME_LEN: usize = 15;

pub(crate) fn bridge_name(network: &Id) -> String {
    kernel_name(id_prefix(network))
}

/// The name of the host end of an endpoint's veth pair.
pub(crate) fn veth_name(container: &Id, network: &Id) -> String {
    kernel_name(id_prefix(container) ^ id_prefix(network))
}

fn kernel_name(number: u64) -> String {
    format!("orc-{number:010x}")
}

/// The first 40 bits of an ID.
fn id_prefix(id: &Id) -> u64 {
    u64::from_str_radix(&id.as_str()[..10], 16).expect("IDs are hexadecimal")
}

/// Rejects names that the kernel would reject, or that a tool could mistake for an option or a path.
pub(crate) fn check_interface_name(name: &str) -> Result<()> {
    let valid = name.len() <= MAX_NAME_LEN
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.'));
    if valid && !matches!(name, "lo" | "all" | "default") {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "invalid interface name `{}`: use up to {MAX_NAME_LEN} letters, digits, `_`, `.` and `-`",
        excerpt(name)
    )))
}

/// The bridge driver. It operates in the network namespace in which it was opened.
#[derive(Debug)]
pub(crate) struct BridgeDriver {
    tag: String,
    routes: Rtnetlink,
    reaper: Reaper,
    host_namespace: OwnedFd,
    ipv6: Ipv6Sysctls,
}

impl BridgeDriver {
    /// `tag` marks the links of this daemon.
    pub(crate) fn open(tag: &str) -> Result<Self> {
        Ok(Self {
            tag: tag.to_owned(),
            routes: Rtnetlink::open()?,
            reaper: Reaper::start()?,
            host_namespace: netns::current()?,
            ipv6: Ipv6Sysctls::open(),
        })
    }

    fn alias(&self, id: &Id) -> String {
        format!("{}:{id}", self.tag)
    }

    /// The owner ID in the link's alias, if it has this daemon's tag.
    fn owner(&self, link: &Link) -> Option<Id> {
        let (tag, id) = link.alias.as_deref()?.split_once(':')?;
        (tag == self.tag).then(|| id.parse().ok())?
    }

    /// Returns the link `name` if it belongs to `owner`, and fails with [`orc_base::Kind::Conflict`] if it
    /// does not. A link with the `derived` name and no alias counts as owned, because it was created just
    /// before a crash. If the link is queued for deletion, this waits and returns `None`, regardless of its
    /// owner.
    fn find_owned_link(&mut self, name: &str, owner: &Id, derived: &str) -> Result<Option<Link>> {
        // Read this first: a link that is deleted during the lookup is then still in the set.
        let pending = self.reaper.pending();
        let Some(link) = self.routes.link(name)? else {
            return Ok(None);
        };
        if pending.contains(&link.index) {
            let _ = self.reaper.flush().blocking_recv();
            return Ok(None);
        }
        let untagged = link.alias.is_none() && name == derived;
        if untagged || self.owner(&link).as_ref() == Some(owner) {
            return Ok(Some(link));
        }
        Err(Error::conflict(format!(
            "interface {name} already exists and does not belong to this network; remove it or choose another name"
        )))
    }

    fn create_bridge(&mut self, network: &Network) -> Result<()> {
        let name = &network.bridge;
        let mac = Mac::from_address(network.gateway);
        self.routes.apply(vec![
            route::create_bridge(name, mac, network.mtu),
            route::set_alias(name, &self.alias(&network.id)),
        ])
    }

    /// Configures an existing bridge and brings it up.
    fn set_up_bridge(&mut self, network: &Network) -> Result<()> {
        let name = &network.bridge;
        match network.ipv6 {
            Some(_) => self.ipv6.enable(name)?,
            None => self.ipv6.disable(name)?,
        }
        if !network.internal {
            // Lets replies from a published port reach this host's 127.0.0.1. The `wire` chain drops all
            // other external traffic for 127.0.0.0/8.
            netns::ensure_sysctl(&format!("net/ipv4/conf/{name}/route_localnet"), "1")?;
        }
        let index = self.routes.require_link(name)?.index;
        let mut requests = vec![route::set_alias(name, &self.alias(&network.id))];
        let addresses = addresses(network).into_iter();
        requests
            .extend(addresses.map(|(address, prefix)| route::add_address(index, address, prefix)));
        requests.push(route::set_up(name));
        self.routes.apply(requests)
    }

    fn create_veth(
        &mut self,
        target: &EndpointTarget<'_>,
        bridge: &Link,
        network: &Network,
        endpoint: &Endpoint,
    ) -> Result<()> {
        let name = &endpoint.veth;
        let inside = VethPeer {
            namespace: target.namespace,
            name: &endpoint.interface,
            mac: endpoint.mac,
        };
        self.routes.apply(vec![
            route::create_veth(name, bridge.index, network.mtu, &inside),
            route::set_alias(name, &self.alias(target.container)),
        ])?;
        self.ipv6.disable(name)?;
        self.routes.apply(port_requests(network, name))?;
        netns::run_in(target.namespace, || {
            configure_container_end(endpoint, &target.gateways(endpoint))?;
            route_subnet_via_gateway(network, endpoint)
        })
    }

    /// Reuses an existing veth pair and repairs its host end. Returns false if the container end is not fully
    /// configured.
    fn adopt(
        &mut self,
        target: &EndpointTarget<'_>,
        veth: &Link,
        bridge: &Link,
        network: &Network,
        endpoint: &Endpoint,
    ) -> Result<bool> {
        let Ok(Some(has_addresses)) =
            netns::run_in(target.namespace, || container_end_has_addresses(endpoint))
        else {
            return Ok(false);
        };
        let name = &endpoint.veth;
        if veth.master != Some(bridge.index) || !veth.up {
            let mut requests = vec![route::set_master(name, bridge.index)];
            requests.extend(port_requests(network, name));
            self.routes.apply(requests)?;
        }
        if network.has_pods() && has_addresses {
            // A pod that an earlier release started lacks these routes.
            netns::run_in(target.namespace, || {
                route_subnet_via_gateway(network, endpoint)
            })?;
        }
        Ok(true)
    }

    /// Deletes a link, along with those already queued, and waits for completion.
    fn delete_now(&self, link: &Link) {
        self.reaper.delete(link.index);
        let _ = self.reaper.flush().blocking_recv();
    }
}

impl Driver for BridgeDriver {
    fn create_network(&mut self, network: &Network) -> Result<()> {
        let derived = bridge_name(&network.id);
        let found = self.find_owned_link(&network.bridge, &network.id, &derived)?;
        if found.is_none() {
            self.create_bridge(network)?;
        }
        let result = self.set_up_bridge(network);
        if result.is_err() && found.is_none() {
            self.remove_network(network)?;
        }
        result
    }

    fn remove_network(&mut self, network: &Network) -> Result<()> {
        if let Some(link) = self.routes.link(&network.bridge)?
            && self.owner(&link).as_ref() == Some(&network.id)
        {
            // The link is deleted asynchronously, but its subnets must be free now.
            let freed = self
                .routes
                .delete_addresses(link.index, &addresses(network));
            self.reaper.delete(link.index);
            freed?;
        }
        Ok(())
    }

    fn attach(
        &mut self,
        target: &EndpointTarget<'_>,
        network: &Network,
        endpoint: &Endpoint,
    ) -> Result<()> {
        if netns::is_same(target.namespace, &self.host_namespace)? {
            return Err(Error::invalid(
                "a container in the host network namespace cannot be connected to a network",
            ));
        }
        let bridge = self.routes.require_link(&network.bridge)?;
        let derived = veth_name(target.container, &network.id);
        if let Some(veth) = self.find_owned_link(&endpoint.veth, target.container, &derived)? {
            if self.adopt(target, &veth, &bridge, network, endpoint)? {
                return Ok(());
            }
            // The pair is only partially configured.
            self.delete_now(&veth);
        }
        let result = self.create_veth(target, &bridge, network, endpoint);
        if result.is_err() {
            self.detach(target.container, endpoint)?;
        }
        result
    }

    fn set_default_routes(
        &mut self,
        target: &EndpointTarget<'_>,
        endpoint: &Endpoint,
    ) -> Result<()> {
        let gateways = target.gateways(endpoint);
        if gateways.is_empty() {
            return Ok(());
        }
        netns::run_in(target.namespace, || {
            let mut routes = Rtnetlink::open()?;
            let index = routes.require_link(&endpoint.interface)?.index;
            routes.apply(default_routes(index, &gateways))
        })
    }

    fn detach(&mut self, container: &Id, endpoint: &Endpoint) -> Result<()> {
        if let Some(link) = self.routes.link(&endpoint.veth)?
            && self.owner(&link).as_ref() == Some(container)
        {
            self.reaper.delete(link.index);
        }
        Ok(())
    }

    fn remove_orphans(&mut self, is_live: &dyn Fn(&Id) -> bool) -> Result<()> {
        for link in self.routes.links()? {
            if let Some(owner) = self.owner(&link)
                && !is_live(&owner)
            {
                self.reaper.delete(link.index);
            }
        }
        Ok(())
    }

    fn flush_removals(&mut self) -> oneshot::Receiver<()> {
        self.reaper.flush()
    }
}

/// All addresses of a network's bridge with their prefix lengths.
fn addresses(network: &Network) -> Vec<(IpAddr, u8)> {
    let mut all = vec![(IpAddr::V4(network.gateway), network.subnet.prefix())];
    if let Some(plan) = network.ipv6 {
        let link_local = Mac::from_address(network.gateway).link_local();
        all.push((plan.gateway.into(), plan.subnet.prefix()));
        all.push((link_local.into(), 64));
    }
    all
}

/// The requests that configure a link as a bridge port of `network`.
fn port_requests(network: &Network, name: &str) -> Vec<netlink::Request> {
    let mut requests = vec![route::set_hairpin(name)];
    if network.isolated && !is_br_netfilter_enabled() {
        requests.push(route::set_isolated(name));
    }
    requests.push(route::set_up(name));
    requests
}

/// With br_netfilter, the IP rules also see traffic between bridge ports. They then isolate the containers of
/// an isolated network while still allowing published ports. Bridge port isolation could not make that
/// exception, because such traffic also goes from port to port.
fn is_br_netfilter_enabled() -> bool {
    ["iptables", "ip6tables"].iter().all(|tool| {
        netns::read_sysctl(&format!("net/bridge/bridge-nf-call-{tool}")).as_deref() == Some("1")
    })
}

fn default_routes(index: u32, gateways: &[IpAddr]) -> Vec<netlink::Request> {
    gateways
        .iter()
        .map(|gateway| route::add_default_route(index, *gateway))
        .collect()
}

pub(super) fn configure_container_end(endpoint: &Endpoint, gateways: &[IpAddr]) -> Result<()> {
    match endpoint.ipv6 {
        Some(_) => Ipv6Sysctls::open().enable(&endpoint.interface)?,
        None => Ipv6Sysctls::open().disable(&endpoint.interface)?,
    }
    if endpoint.underlay.is_some() {
        // On a LAN, neighbours may have cached another MAC address, and routers advertise prefixes.
        for (family, key) in [
            ("ipv4", "arp_notify"),
            ("ipv6", "ndisc_notify"),
            ("ipv6", "accept_ra"),
        ] {
            netns::ensure_sysctl(
                &format!("net/{family}/conf/{}/{key}", endpoint.interface),
                "1",
            )?;
        }
    }
    let mut routes = Rtnetlink::open()?;
    let index = routes.require_link(&endpoint.interface)?.index;
    let addresses = endpoint.addresses().into_iter();
    let mut requests: Vec<_> = addresses
        .map(|(address, prefix)| route::add_address(index, address, prefix))
        .collect();
    requests.push(route::set_up(&endpoint.interface));
    requests.extend(default_routes(index, gateways));
    routes.apply(requests)
}

/// Makes a pod send to its own subnet through the gateway. The two halves override the kernel's on-link route.
/// Unlike rewriting frames on the bridge, this works in a user namespace.
fn route_subnet_via_gateway(network: &Network, endpoint: &Endpoint) -> Result<()> {
    if !network.has_pods() {
        return Ok(());
    }
    let mut routes = Rtnetlink::open()?;
    let index = routes.require_link(&endpoint.interface)?.index;
    let mut families: Vec<(IpNet, IpAddr)> = vec![(network.subnet.into(), network.gateway.into())];
    if let (Some(plan), Some(_)) = (network.ipv6, &endpoint.ipv6) {
        families.push((plan.subnet.into(), plan.gateway.into()));
    }
    let mut requests = Vec::new();
    for (subnet, gateway) in families {
        requests.push(route::add_link_route(index, gateway.into()));
        let halves = subnet
            .subnets(subnet.prefix_len() + 1)
            .into_iter()
            .flatten();
        requests.extend(halves.map(|half| route::add_route_via(index, half, gateway)));
    }
    routes.apply(requests)
}

/// Adds the addresses and routes of a sandbox's interface again. Must run in the sandbox's namespace.
pub(crate) fn restore_container_end(
    target: &EndpointTarget<'_>,
    network: &Network,
    endpoint: &Endpoint,
) -> Result<()> {
    configure_container_end(endpoint, &target.gateways(endpoint))?;
    route_subnet_via_gateway(network, endpoint)
}

/// `None` unless the interface is up. It gets its addresses before that, so if they are missing, the container
/// has taken them, as gVisor does.
fn container_end_has_addresses(endpoint: &Endpoint) -> Result<Option<bool>> {
    let mut routes = Rtnetlink::open()?;
    let Some(link) = routes.link(&endpoint.interface)? else {
        return Ok(None);
    };
    let present = routes.addresses()?;
    let has = |(address, prefix)| present.contains(&(link.index, address, prefix));
    Ok(link.up.then(|| endpoint.addresses().into_iter().all(has)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derived_names_are_valid_and_distinct() {
        let (container, a, b) = (Id::random(), Id::random(), Id::random());
        let names = [
            bridge_name(&a),
            bridge_name(&b),
            veth_name(&container, &a),
            veth_name(&container, &b),
        ];
        for (index, name) in names.iter().enumerate() {
            check_interface_name(name).unwrap();
            assert!(!names[index + 1..].contains(name));
        }
    }

    #[test]
    fn invalid_interface_names_are_rejected() {
        for bad in [
            "",
            "lo",
            "..",
            "a/b",
            "a b",
            "-x",
            "all",
            "default",
            "a\n",
            "seventeen-letters",
            "ipvlan;reboot",
        ] {
            assert!(check_interface_name(bad).is_err(), "{bad:?}");
        }
        check_interface_name("eth0").unwrap();
    }
}
