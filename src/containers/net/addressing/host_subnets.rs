//! The address ranges that the host already uses: its LANs, routes and name servers.

use std::collections::HashMap;
use std::net::IpAddr;
use std::path::Path;

use orc_base::Result;
use orc_base::subnet::{Address, Subnet};

use crate::addressing::ipam::{UsedBy, UsedRange};
use crate::cluster::overlay;
use crate::dns::resolv::ResolvConf;
use crate::kernel::route::{Route, Rtnetlink};
use crate::registry::HostRanges;

/// Wider routes, such as the two /1 routes of a full-tunnel VPN, are treated as default routes.
const MIN_PREFIX_LEN: u8 = 8;

/// Reads all routing tables, except for the routes through orc's own `bridges`.
pub(crate) fn read(
    routes: &mut Rtnetlink,
    bridges: &[String],
    resolv_conf: &Path,
) -> Result<HostRanges> {
    let host = HostInterfaces {
        links: routes
            .links()?
            .into_iter()
            .map(|link| (link.index, link.name))
            .collect(),
        addresses: routes.addresses()?,
        bridges,
    };
    let mut ranges = HostRanges {
        ipv4: host.used_ranges(&routes.routes()?),
        ipv6: host.used_ranges(&routes.routes6()?),
    };
    for server in ResolvConf::read(resolv_conf)
        .unwrap_or_default()
        .nameservers
    {
        match server.address {
            IpAddr::V4(address) => ranges.ipv4.push(name_server(address)),
            IpAddr::V6(address) => ranges.ipv6.push(name_server(address)),
        }
    }
    Ok(ranges)
}

fn name_server<A: Address>(address: A) -> UsedRange<A> {
    UsedRange {
        subnet: Subnet::host(address),
        used_by: UsedBy::NameServer,
    }
}

struct HostInterfaces<'a> {
    links: HashMap<u32, String>,
    addresses: Vec<(u32, IpAddr, u8)>,
    bridges: &'a [String],
}

impl HostInterfaces<'_> {
    fn used_ranges<A: Address>(&self, routes: &[Route<A>]) -> Vec<UsedRange<A>> {
        routes
            .iter()
            .filter_map(|route| self.classify(route))
            .collect()
    }

    fn classify<A: Address>(&self, route: &Route<A>) -> Option<UsedRange<A>> {
        let subnet = route.subnet;
        let link = self
            .links
            .get(&route.link)
            .map_or("no interface", String::as_str)
            .to_owned();
        if subnet.prefix() < MIN_PREFIX_LEN || self.bridges.contains(&link) {
            return None;
        }
        // A tunnel's routes have no gateway either, so a LAN is recognized as the subnet of an interface
        // address.
        let range = subnet.address().into()..=subnet.last().into();
        let connected = self.addresses.iter().any(|(index, address, prefix)| {
            *index == route.link && *prefix == subnet.prefix() && range.contains(address)
        });
        let used_by = if connected || link.starts_with(overlay::VXLAN_INTERFACE_PREFIX) {
            UsedBy::Link(link)
        } else if route.main_table {
            UsedBy::Route(link)
        } else {
            UsedBy::PolicyRoute(link)
        };
        Some(UsedRange { subnet, used_by })
    }
}
