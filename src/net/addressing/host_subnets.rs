//! The address ranges that the host already uses: its LANs, routes and name servers.

use std::collections::HashMap;
use std::net::IpAddr;
use std::path::Path;

use orc_base::Result;
use orc_base::subnet::{Address, Subnet};

use crate::addressing::ipam::{Taken, TakenBy};
use crate::cluster::overlay;
use crate::dns::resolv::Resolver;
use crate::kernel::route::{RouteTo, Routes};
use crate::registry::Elsewhere;

/// Wider routes, such as the two /1 of a full tunnel, stand for the default route.
const WIDEST_PREFIX: u8 = 8;

/// Reads all routing tables, leaving out the routes over our own `bridges`.
pub(crate) fn read(
    routes: &mut Routes,
    bridges: &[String],
    resolv_conf: &Path,
) -> Result<Elsewhere> {
    let host = Host {
        links: routes
            .links()?
            .into_iter()
            .map(|link| (link.index, link.name))
            .collect(),
        addresses: routes.addresses()?,
        bridges,
    };
    let mut elsewhere = Elsewhere {
        ipv4: host.taken(&routes.routes()?),
        ipv6: host.taken(&routes.routes6()?),
    };
    for server in Resolver::read(resolv_conf).unwrap_or_default().nameservers {
        match server.address {
            IpAddr::V4(address) => elsewhere.ipv4.push(name_server(address)),
            IpAddr::V6(address) => elsewhere.ipv6.push(name_server(address)),
        }
    }
    Ok(elsewhere)
}

fn name_server<A: Address>(address: A) -> Taken<A> {
    Taken {
        subnet: Subnet::host(address),
        by: TakenBy::NameServer,
    }
}

struct Host<'a> {
    links: HashMap<u32, String>,
    addresses: Vec<(u32, IpAddr, u8)>,
    bridges: &'a [String],
}

impl Host<'_> {
    fn taken<A: Address>(&self, routes: &[RouteTo<A>]) -> Vec<Taken<A>> {
        routes
            .iter()
            .filter_map(|route| self.classify(route))
            .collect()
    }

    fn classify<A: Address>(&self, route: &RouteTo<A>) -> Option<Taken<A>> {
        let subnet = route.subnet;
        let link = self
            .links
            .get(&route.link)
            .map_or("no interface", String::as_str)
            .to_owned();
        if subnet.prefix() < WIDEST_PREFIX || self.bridges.contains(&link) {
            return None;
        }
        // A tunnel's routes have no gateway either; only a LAN is the subnet of an address.
        let range = subnet.address().into()..=subnet.last().into();
        let connected = self.addresses.iter().any(|(index, address, prefix)| {
            *index == route.link && *prefix == subnet.prefix() && range.contains(address)
        });
        let by = if connected || link.starts_with(overlay::INTERFACE) {
            TakenBy::Link(link)
        } else if route.main_table {
            TakenBy::Route(link)
        } else {
            TakenBy::PolicyRoute(link)
        };
        Some(Taken { subnet, by })
    }
}
