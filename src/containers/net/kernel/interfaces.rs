//! Lists the addresses at which other hosts may reach this one.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};

use orc_base::{Context, Result};

use crate::kernel::route::Rtnetlink;

/// A documentation address (RFC 5737), which matches only the default route. Nothing is sent to it.
const ROUTE_PROBE_ADDRESS: (Ipv4Addr, u16) = (Ipv4Addr::new(192, 0, 2, 1), 9);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InterfaceAddress {
    pub interface: String,
    pub address: IpAddr,
}

/// All addresses except loopback, link-local, and those of interfaces created for containers.
pub fn addresses() -> Result<Vec<InterfaceAddress>> {
    list(false)
}

/// Like [`addresses`], but includes container bridges.
pub fn addresses_with_bridges() -> Result<Vec<InterfaceAddress>> {
    list(true)
}

fn list(with_bridges: bool) -> Result<Vec<InterfaceAddress>> {
    let mut routes = Rtnetlink::open()?;
    let links = routes.links()?;
    let found = routes.addresses().context(|| "list the host's addresses")?;
    let addresses = found.into_iter().filter_map(|(index, address, _)| {
        let link = links.iter().find(|link| link.index == index)?;
        let is_ours = link.alias.is_some() && link.kind.is_some();
        let is_local = match address {
            IpAddr::V4(address) => address.is_loopback() || address.is_link_local(),
            IpAddr::V6(address) => address.is_loopback() || address.is_unicast_link_local(),
        };
        (link.up && (with_bridges || !is_ours) && !is_local).then(|| InterfaceAddress {
            interface: link.name.clone(),
            address,
        })
    });
    Ok(addresses.collect())
}

/// The source address of the default route, if there is one.
pub fn default_source_address() -> Option<IpAddr> {
    // Connecting a UDP socket only selects a route.
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(ROUTE_PROBE_ADDRESS).ok()?;
    Some(socket.local_addr().ok()?.ip())
}
