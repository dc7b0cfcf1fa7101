//! Manages the links, addresses and routes of one network namespace through rtnetlink(7).
//!
//! This module deals only in kernel objects. Callers decide ownership from a link's alias.
//!
//! Replies are decoded one attribute at a time, and only the attributes in use. The whole-message parsers of
//! `netlink-packet-route` fail on any attribute they do not understand, which would hide the links and routes
//! of other kernel versions and of VPN drivers.

mod request;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::BorrowedFd;

use netlink_packet_core::{Emitable, NlaBuffer, NlasIterator, ParseableParametrized};
use netlink_packet_route::AddressFamily;
use netlink_packet_route::address::{AddressAttribute, AddressHeader};
use netlink_packet_route::link::{LinkAttribute, LinkFlags, LinkHeader};
use netlink_packet_route::neighbour::{NeighbourAddress, NeighbourAttribute, NeighbourHeader};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteHeader, RouteLwEncapType, RouteType,
};
use netlink_packet_route::rule::RuleHeader;
use orc_base::subnet::{Address, Subnet};
use orc_base::{Context, Error, Result};
use rustix::io::Errno;

use crate::addressing::address::Mac;
use crate::kernel::netlink::{self, Request, Socket};

pub(crate) use request::{
    add_address, add_default_route, add_fdb_entry, add_link_route, add_mark_rule, add_neighbour,
    add_route, add_route_via, add_table_route, create_bridge, create_portless_bridge,
    create_sub_interface, create_veth, create_vlan, create_vxlan, create_wireguard, delete_address,
    delete_fdb_entry, delete_mark_rule, delete_neighbour, delete_route, lease_address, rename,
    set_alias, set_hairpin, set_isolated, set_mac, set_master, set_mtu, set_up,
};
use request::{delete_group, encode, named_link, set_group};

// The sizes of `ifinfomsg`, `ifaddrmsg`, `rtmsg`, `fib_rule_hdr` and `ndmsg`, which the attributes follow.
const LINK_HEADER_LEN: usize = 16;
const ADDRESS_HEADER_LEN: usize = 8;
const ROUTE_HEADER_LEN: usize = 12;
const RULE_HEADER_LEN: usize = 12;
const NEIGHBOUR_HEADER_LEN: usize = 12;

/// A network interface.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Link {
    pub(crate) index: u32,
    pub(crate) name: String,
    pub(crate) up: bool,
    /// The index of the bridge that it is a port of.
    pub(crate) master: Option<u32>,
    /// orc records the link's owner here.
    pub(crate) alias: Option<String>,
    /// `bridge`, `veth` and so on; `None` for physical devices.
    pub(crate) kind: Option<String>,
    pub(crate) mtu: u32,
}

/// The end of a veth pair that is created in another namespace.
#[derive(Debug)]
pub(crate) struct VethPeer<'a> {
    pub(crate) namespace: BorrowedFd<'a>,
    pub(crate) name: &'a str,
    pub(crate) mac: Mac,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Route<A: Address = Ipv4Addr> {
    pub(crate) subnet: Subnet<A>,
    pub(crate) link: u32,
    /// `None` for a directly connected subnet.
    pub(crate) gateway: Option<A>,
    /// False for a policy routing table.
    pub(crate) main_table: bool,
}

/// The settings of a VXLAN interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct VxlanConfig {
    pub(crate) vni: u32,
    /// The UDP port, which is the same on all nodes.
    pub(crate) port: u16,
    /// The local underlay address.
    pub(crate) address: Ipv4Addr,
    pub(crate) mac: Mac,
    pub(crate) mtu: u32,
}

/// An rtnetlink connection, bound to the namespace in which it was opened.
#[derive(Debug)]
pub(crate) struct Rtnetlink(Socket);

impl Rtnetlink {
    pub(crate) fn open() -> Result<Self> {
        Socket::open(None, 0).map(Self)
    }

    /// Executes all requests in order, and then returns the first failure.
    pub(crate) fn apply(&mut self, requests: Vec<Request>) -> Result<()> {
        self.0.apply(requests)
    }

    /// Deletes links by index in one operation: one link takes about 25 ms, and forty take 30 ms. Missing
    /// links are ignored.
    pub(crate) fn delete_links(&mut self, links: &[u32]) -> Result<()> {
        // A random high group number. Administrators choose small ones, so it is unused.
        let group = u32::from_ne_bytes(orc_base::id::random_bytes()) | 1 << 30;
        let grouping = links.iter().map(|index| set_group(*index, group)).collect();
        let mut any = false;
        for outcome in self.0.apply_each(grouping)? {
            match outcome {
                Ok(()) => any = true,
                Err(Errno::NODEV) => {}
                Err(errno) => return Err(errno).context(|| "delete interfaces"),
            }
        }
        match any {
            true => match self.0.apply_each(vec![delete_group(group)])?.pop() {
                None | Some(Ok(()) | Err(Errno::NODEV)) => Ok(()),
                Some(Err(errno)) => Err(errno).context(|| "delete interfaces"),
            },
            false => Ok(()),
        }
    }

    /// Removes addresses from a link, along with their subnet routes. Missing addresses are ignored.
    pub(crate) fn delete_addresses(
        &mut self,
        index: u32,
        addresses: &[(IpAddr, u8)],
    ) -> Result<()> {
        let request = |(address, prefix): &(IpAddr, u8)| delete_address(index, *address, *prefix);
        for outcome in self.0.apply_each(addresses.iter().map(request).collect())? {
            match outcome {
                Ok(()) | Err(Errno::ADDRNOTAVAIL | Errno::NODEV) => {}
                Err(errno) => return Err(errno).context(|| "remove addresses from bridge"),
            }
        }
        Ok(())
    }

    /// Removes the IPv4 addresses that have this label.
    pub(crate) fn delete_labelled(&mut self, label: &str) -> Result<()> {
        let mut header = AddressHeader::default();
        header.family = AddressFamily::Inet;
        for item in self.dump(libc::RTM_GETADDR, &header)? {
            let found = item
                .get(ADDRESS_HEADER_LEN..)
                .and_then(|attributes| find_attribute(attributes, libc::IFA_LABEL));
            if found.is_some_and(|found| netlink::parse_string(found.value()) == label)
                && let Some((index, address, prefix)) = parse_address(&item)
            {
                self.delete_addresses(index, &[(address, prefix)])?;
            }
        }
        Ok(())
    }

    /// The Ethernet address of a link, if it has one.
    pub(crate) fn mac(&mut self, name: &str) -> Result<Option<Mac>> {
        let message = encode(libc::RTM_GETLINK, 0, &named_link(name, []));
        Ok(self.0.get(message)?.and_then(|response| {
            let attributes = response.get(LINK_HEADER_LEN..)?;
            Mac::from_octets(
                find_attribute(attributes, libc::IFLA_ADDRESS)?
                    .value()
                    .try_into()
                    .ok()?,
            )
        }))
    }

    pub(crate) fn links(&mut self) -> Result<Vec<Link>> {
        let items = self.dump(libc::RTM_GETLINK, &LinkHeader::default())?;
        Ok(items.iter().filter_map(|item| parse_link(item)).collect())
    }

    pub(crate) fn link(&mut self, name: &str) -> Result<Option<Link>> {
        let message = encode(libc::RTM_GETLINK, 0, &named_link(name, []));
        let response = self
            .0
            .get(message)
            .context(|| format!("look up interface {name}"))?;
        Ok(response.as_deref().and_then(parse_link))
    }

    pub(crate) fn link_with_address(&mut self, address: IpAddr) -> Result<Option<Link>> {
        let owner = self
            .addresses()?
            .into_iter()
            .find(|(_, other, _)| *other == address);
        let mut links = self.links()?.into_iter();
        Ok(owner.and_then(|(index, ..)| links.find(|link| link.index == index)))
    }

    /// Fails with `NotFound` if there is no such link.
    pub(crate) fn require_link(&mut self, name: &str) -> Result<Link> {
        self.link(name)?
            .ok_or_else(|| Error::not_found(format!("interface {name} not found")))
    }

    /// All addresses, as link index, address and prefix length.
    pub(crate) fn addresses(&mut self) -> Result<Vec<(u32, IpAddr, u8)>> {
        let mut addresses = Vec::new();
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let mut header = AddressHeader::default();
            header.family = family;
            let items = self.dump(libc::RTM_GETADDR, &header)?;
            addresses.extend(items.iter().filter_map(|item| parse_address(item)));
        }
        Ok(addresses)
    }

    /// The IPv4 routes of all tables, except default routes.
    pub(crate) fn routes(&mut self) -> Result<Vec<Route>> {
        self.dump_routes(AddressFamily::Inet)
    }

    /// The IPv6 routes of all tables, except default, link-local, multicast and loopback routes.
    pub(crate) fn routes6(&mut self) -> Result<Vec<Route<Ipv6Addr>>> {
        let mut routes = self.dump_routes::<Ipv6Addr>(AddressFamily::Inet6)?;
        routes.retain(|route| {
            let to = route.subnet.address();
            !to.is_unicast_link_local() && !to.is_multicast() && !to.is_loopback()
        });
        Ok(routes)
    }

    /// The permanent neighbour entries of a link.
    pub(crate) fn neighbours(&mut self, link: u32) -> Result<Vec<(IpAddr, Mac)>> {
        self.permanent_neighbours(AddressFamily::Inet, link)
    }

    /// The permanent FDB entries of a VXLAN link: the remote host for each MAC address.
    pub(crate) fn fdb_entries(&mut self, link: u32) -> Result<Vec<(Mac, Ipv4Addr)>> {
        let addresses = self.permanent_neighbours(AddressFamily::Bridge, link)?;
        let known = addresses.into_iter().filter_map(|(to, mac)| match to {
            IpAddr::V4(to) => Some((mac, to)),
            IpAddr::V6(_) => None,
        });
        Ok(known.collect())
    }

    /// The marks of the rules that have the form of [`add_mark_rule`].
    pub(crate) fn mark_rules(&mut self) -> Result<Vec<u32>> {
        let mut header = RuleHeader::default();
        header.family = AddressFamily::Inet;
        let items = self.dump(libc::RTM_GETRULE, &header)?;
        Ok(items
            .iter()
            .filter_map(|item| parse_mark_rule(item))
            .collect())
    }

    fn permanent_neighbours(
        &mut self,
        family: AddressFamily,
        link: u32,
    ) -> Result<Vec<(IpAddr, Mac)>> {
        let mut header = NeighbourHeader::default();
        header.family = family;
        let items = self.dump(libc::RTM_GETNEIGH, &header)?;
        Ok(items
            .iter()
            .filter_map(|item| parse_neighbour(item, link))
            .collect())
    }

    fn dump_routes<A: Address>(&mut self, address_family: AddressFamily) -> Result<Vec<Route<A>>> {
        let mut header = RouteHeader::default();
        header.address_family = address_family;
        let items = self.dump(libc::RTM_GETROUTE, &header)?;
        Ok(items
            .iter()
            .filter_map(|item| parse_route(item, address_family))
            .collect())
    }

    fn dump(&mut self, kind: u16, header: &impl Emitable) -> Result<Vec<Vec<u8>>> {
        self.0.dump(&encode(kind, 0, header))
    }
}

/// The first attribute of type `kind` in `bytes`, undecoded.
fn find_attribute(bytes: &[u8], kind: u16) -> Option<NlaBuffer<'_>> {
    NlasIterator::new(bytes)
        .ok()?
        .find(|attribute| attribute.kind_bare() == kind)
}

/// The mark of a rule that selects the table with that number.
pub(crate) fn parse_mark_rule(bytes: &[u8]) -> Option<u32> {
    const FRA_FWMARK: u16 = 10;
    const FRA_TABLE: u16 = 15;
    let number =
        |kind| netlink::u32_at(netlink::attribute(bytes.get(RULE_HEADER_LEN..)?, kind)?, 0);
    number(FRA_FWMARK).filter(|mark| number(FRA_TABLE) == Some(*mark))
}

pub(crate) fn parse_link(bytes: &[u8]) -> Option<Link> {
    let header = LinkHeader::parse(bytes).ok()?;
    let mut link = Link {
        index: header.index,
        up: header.flags.contains(LinkFlags::Up),
        ..Link::default()
    };
    for attribute in NlasIterator::new(bytes.get(LINK_HEADER_LEN..)?).ok()? {
        match attribute.kind_bare() {
            // Names and aliases need not be UTF-8.
            libc::IFLA_IFNAME => link.name = netlink::parse_string(attribute.value()),
            libc::IFLA_IFALIAS => link.alias = Some(netlink::parse_string(attribute.value())),
            libc::IFLA_LINKINFO => {
                let kind = find_attribute(attribute.value(), libc::IFLA_INFO_KIND);
                link.kind = kind.map(|kind| netlink::parse_string(kind.value()));
            }
            libc::IFLA_MASTER | libc::IFLA_MTU => {
                match LinkAttribute::parse_with_param(&attribute, header.interface_family) {
                    Ok(LinkAttribute::Controller(index)) => link.master = Some(index),
                    Ok(LinkAttribute::Mtu(mtu)) => link.mtu = mtu,
                    _ => {}
                }
            }
            _ => {}
        }
    }
    Some(link)
}

fn parse_address(bytes: &[u8]) -> Option<(u32, IpAddr, u8)> {
    let header = AddressHeader::parse(bytes).ok()?;
    let attributes = bytes.get(ADDRESS_HEADER_LEN..)?;
    // On a point-to-point link, `IFA_ADDRESS` is the peer.
    let local = find_attribute(attributes, libc::IFA_LOCAL)
        .or_else(|| find_attribute(attributes, libc::IFA_ADDRESS))?;
    match AddressAttribute::parse_with_param(&local, header.family).ok()? {
        AddressAttribute::Local(address) | AddressAttribute::Address(address) => {
            Some((header.index, address, header.prefix_len))
        }
        _ => None,
    }
}

/// Skips default routes, the local table and `throw` routes, which only exempt a subnet from a policy
/// routing table. `family` must be that of `A`.
fn parse_route<A: Address>(bytes: &[u8], family: AddressFamily) -> Option<Route<A>> {
    let header = RouteHeader::parse(bytes).ok()?;
    let prefix = header.destination_prefix_length;
    if header.address_family != family
        || header.table == libc::RT_TABLE_LOCAL
        || header.kind == RouteType::Throw
        || prefix == 0
    {
        return None;
    }
    let attributes = bytes.get(ROUTE_HEADER_LEN..)?;
    let decode = |kind| {
        let context = (family, RouteLwEncapType::None);
        RouteAttribute::parse_with_param(&find_attribute(attributes, kind)?, context).ok()
    };
    let address = |kind| match decode(kind)? {
        RouteAttribute::Destination(address) | RouteAttribute::Gateway(address) => match address {
            RouteAddress::Inet(address) => A::from_ip(address.into()),
            RouteAddress::Inet6(address) => A::from_ip(address.into()),
            _ => None,
        },
        _ => None,
    };
    Some(Route {
        subnet: Subnet::containing(address(libc::RTA_DST)?, prefix).ok()?,
        link: match decode(libc::RTA_OIF) {
            Some(RouteAttribute::Oif(index)) => index,
            _ => 0,
        },
        gateway: address(libc::RTA_GATEWAY),
        main_table: header.table == RouteHeader::RT_TABLE_MAIN,
    })
}

/// A permanent IPv4 entry of `link`, from the neighbour table or the FDB.
fn parse_neighbour(bytes: &[u8], link: u32) -> Option<(IpAddr, Mac)> {
    let header = NeighbourHeader::parse(bytes).ok()?;
    // The state is a bit mask.
    if header.ifindex != link || u16::from(header.state) & libc::NUD_PERMANENT == 0 {
        return None;
    }
    let attributes = bytes.get(NEIGHBOUR_HEADER_LEN..)?;
    // The header of an FDB entry says `AF_BRIDGE`, not the family of its destination.
    let decode = |kind| {
        NeighbourAttribute::parse_with_param(
            &find_attribute(attributes, kind)?,
            AddressFamily::Inet,
        )
        .ok()
    };
    match (decode(libc::NDA_DST)?, decode(libc::NDA_LLADDR)?) {
        (
            NeighbourAttribute::Destination(NeighbourAddress::Inet(address)),
            NeighbourAttribute::LinkLayerAddress(mac),
        ) => Some((address.into(), Mac::from_octets(mac.try_into().ok()?)?)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use netlink_packet_core::{DefaultNla, Parseable};
    use netlink_packet_route::link::{InfoKind, LinkInfo, LinkMessage};
    use netlink_packet_route::route::RouteMessage;

    use super::request::onlink_route;
    use super::*;

    #[test]
    fn lists_loopback() {
        let mut routes = Rtnetlink::open().unwrap();
        let lo = routes.require_link("lo").unwrap();
        assert_eq!((lo.index, lo.kind), (1, None));
        assert!(routes.links().unwrap().iter().any(|link| link.name == "lo"));
        assert!(routes.link("orc-no-such").unwrap().is_none());
        let oversized = routes.link(&"x".repeat(1 << 16)).unwrap_err();
        assert!(oversized.to_string().contains("too long"), "{oversized}");
        routes.routes().unwrap();
        routes.routes6().unwrap();
        let loopback = (1, IpAddr::V4(Ipv4Addr::LOCALHOST), 8);
        assert!(routes.addresses().unwrap().contains(&loopback));
    }

    fn emitted(message: &impl Emitable) -> Vec<u8> {
        let mut bytes = Vec::new();
        message.emit(&mut bytes).unwrap();
        bytes
    }

    #[test]
    fn undecodable_attributes_do_not_hide_a_link() {
        let info = vec![
            LinkInfo::Kind(InfoKind::Vxlan),
            LinkInfo::Other(DefaultNla::new(libc::IFLA_INFO_DATA, vec![0xff; 3])),
        ];
        let attributes = [
            LinkAttribute::Other(DefaultNla::new(libc::IFLA_TXQLEN, vec![1])),
            LinkAttribute::Other(DefaultNla::new(libc::IFLA_IFALIAS, b"a\xff\0".into())),
            LinkAttribute::LinkInfo(info),
            LinkAttribute::Mtu(1280),
        ];
        let bytes = emitted(&named_link("vpn0", attributes));
        assert!(LinkMessage::parse(&bytes[..]).is_err());
        let expected = Link {
            name: "vpn0".into(),
            alias: Some("a\u{fffd}".into()),
            kind: Some("vxlan".into()),
            mtu: 1280,
            ..Link::default()
        };
        assert_eq!(parse_link(&bytes), Some(expected));
    }

    #[test]
    fn undecodable_attributes_do_not_hide_a_route() {
        let (subnet, gateway) = ("10.8.0.0/24".parse().unwrap(), Ipv4Addr::new(10, 0, 0, 1));
        let mut route = onlink_route(7, subnet, gateway);
        let malformed = DefaultNla::new(libc::RTA_PRIORITY, vec![1]);
        route.attributes.insert(0, RouteAttribute::Other(malformed));
        let bytes = emitted(&route);
        assert!(RouteMessage::parse(&bytes[..]).is_err());
        let expected = Route {
            subnet,
            link: 7,
            gateway: Some(gateway),
            main_table: true,
        };
        assert_eq!(parse_route(&bytes, AddressFamily::Inet), Some(expected));
    }

    proptest::proptest! {
        #[test]
        fn any_bytes_are_read_without_panic(bytes: Vec<u8>) {
            let _ = (parse_link(&bytes), parse_address(&bytes));
            let _ = parse_route::<Ipv4Addr>(&bytes, AddressFamily::Inet);
            let _ = parse_route::<Ipv6Addr>(&bytes, AddressFamily::Inet6);
            let _ = parse_neighbour(&bytes, 0);
        }
    }
}
