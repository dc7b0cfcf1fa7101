//! Builds the rtnetlink requests that change links, addresses, routes, rules and neighbours.
//!
//! Nothing takes effect until [`Rtnetlink::apply`](super::Rtnetlink::apply) sends them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::time::Duration;

use ipnet::IpNet;
use netlink_packet_core::Emitable;
use netlink_packet_route::AddressFamily;
use netlink_packet_route::address::{
    AddressAttribute, AddressCacheInfo, AddressHeaderFlags, AddressMessage,
};
use netlink_packet_route::link::{
    InfoBridgePort, InfoData, InfoIpVlan, InfoKind, InfoMacVlan, InfoPortData, InfoPortKind,
    InfoVeth, InfoVlan, InfoVxlan, IpVlanFlags, IpVlanMode, LinkAttribute, LinkFlags, LinkInfo,
    LinkMessage, MacVlanMode,
};
use netlink_packet_route::neighbour::{
    NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use netlink_packet_route::route::{
    RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use orc_base::subnet::Subnet;

use crate::addressing::address::Mac;
use crate::kernel::netlink::{CREATE_NEW, CREATE_OR_REPLACE, Message, Request};
use crate::kernel::route::{Link, VethPeer, VxlanConfig};
use crate::underlay::{IpvlanFlag, IpvlanMode, MacvlanMode, Mode};

pub(super) fn encode(kind: u16, flags: u16, payload: &impl Emitable) -> Message {
    Message::new(kind, flags).payload(payload)
}

pub(super) fn named_link(
    name: &str,
    attributes: impl IntoIterator<Item = LinkAttribute>,
) -> LinkMessage {
    let mut link = LinkMessage::default();
    link.attributes.push(LinkAttribute::IfName(name.into()));
    link.attributes.extend(attributes);
    link
}

fn create_link(name: &str, mtu: u32, attribute: LinkAttribute, info: Vec<LinkInfo>) -> Message {
    let attributes = [
        LinkAttribute::Mtu(mtu),
        attribute,
        LinkAttribute::LinkInfo(info),
    ];
    encode(libc::RTM_NEWLINK, CREATE_NEW, &named_link(name, attributes))
}

fn set_link(name: &str, attribute: LinkAttribute) -> Message {
    encode(libc::RTM_NEWLINK, 0, &named_link(name, [attribute]))
}

fn set_bridge_port(name: &str, option: InfoBridgePort) -> Message {
    let info = vec![
        LinkInfo::PortKind(InfoPortKind::Bridge),
        LinkInfo::PortData(InfoPortData::BridgePort(vec![option])),
    ];
    set_link(name, LinkAttribute::LinkInfo(info))
}

fn link_address(mac: Mac) -> LinkAttribute {
    LinkAttribute::Address(mac.octets().into())
}

/// Creates a bridge, down. Its MAC address is fixed; otherwise it would change with its ports, and containers
/// would keep sending to the old one.
pub(crate) fn create_bridge(name: &str, mac: Mac, mtu: u32) -> Request {
    let info = vec![LinkInfo::Kind(InfoKind::Bridge)];
    let message = create_link(name, mtu, link_address(mac), info);
    Request::new(format!("create bridge {name}"), message)
}

/// Creates a veth pair, down, with this end in `bridge` and the peer in its namespace. Creating the peer
/// there takes 0.3 ms, whereas moving it takes 20 ms. The kernel refuses to bring the peer up before this end
/// exists.
pub(crate) fn create_veth(name: &str, bridge: u32, mtu: u32, veth_peer: &VethPeer<'_>) -> Request {
    let peer = [
        LinkAttribute::Mtu(mtu),
        link_address(veth_peer.mac),
        LinkAttribute::NetNsFd(veth_peer.namespace.as_raw_fd()),
    ];
    let peer = InfoVeth::Peer(named_link(veth_peer.name, peer));
    let info = vec![
        LinkInfo::Kind(InfoKind::Veth),
        LinkInfo::Data(InfoData::Veth(vec![peer])),
    ];
    let message = create_link(name, mtu, LinkAttribute::Controller(bridge), info);
    Request::new(format!("create interface {name}"), message)
}

/// Creates a VXLAN interface, down, with learning disabled.
pub(crate) fn create_vxlan(name: &str, tunnel: &VxlanConfig) -> Request {
    let data = InfoData::Vxlan(vec![
        InfoVxlan::Id(tunnel.vni),
        InfoVxlan::Local(tunnel.address),
        InfoVxlan::Learning(false),
        InfoVxlan::Port(tunnel.port),
    ]);
    let info = vec![LinkInfo::Kind(InfoKind::Vxlan), LinkInfo::Data(data)];
    let message = create_link(name, tunnel.mtu, link_address(tunnel.mac), info);
    Request::new(format!("create interface {name}"), message)
}

/// Creates a WireGuard interface, down.
pub(crate) fn create_wireguard(name: &str) -> Request {
    let info = vec![LinkInfo::Kind(InfoKind::Wireguard)];
    new_link(name, vec![LinkAttribute::LinkInfo(info)])
}

/// Creates a bridge that stands in for a `dummy` link, which needs another kernel module. It must
/// not be given a MAC address: that would turn its carrier off until it has a port.
pub(crate) fn create_portless_bridge(name: &str) -> Request {
    new_link(
        name,
        vec![LinkAttribute::LinkInfo(vec![LinkInfo::Kind(
            InfoKind::Bridge,
        )])],
    )
}

/// Creates an 802.1Q sub-interface of `trunk`, down.
pub(crate) fn create_vlan(name: &str, trunk: u32, id: u16) -> Request {
    let data = InfoData::Vlan(vec![InfoVlan::Id(id)]);
    let info = vec![LinkInfo::Kind(InfoKind::Vlan), LinkInfo::Data(data)];
    new_link(
        name,
        vec![LinkAttribute::Link(trunk), LinkAttribute::LinkInfo(info)],
    )
}

/// Creates a macvlan or ipvlan link in `namespace`, down, with the MTU of its parent.
pub(crate) fn create_sub_interface(
    name: &str,
    parent: &Link,
    mode: Mode,
    namespace: BorrowedFd<'_>,
) -> Request {
    let (kind, data) = match mode {
        Mode::Macvlan(mode) => {
            let mode = match mode {
                MacvlanMode::Bridge => MacVlanMode::Bridge,
                MacvlanMode::Private => MacVlanMode::Private,
                MacvlanMode::Vepa => MacVlanMode::Vepa,
                MacvlanMode::Passthru => MacVlanMode::Passthrough,
            };
            (
                InfoKind::MacVlan,
                InfoData::MacVlan(vec![InfoMacVlan::Mode(mode)]),
            )
        }
        Mode::Ipvlan(mode, flag) => {
            let mode = InfoIpVlan::Mode(match mode {
                IpvlanMode::L2 => IpVlanMode::L2,
                IpvlanMode::L3 => IpVlanMode::L3,
                IpvlanMode::L3s => IpVlanMode::L3S,
            });
            let flags = InfoIpVlan::Flags(match flag {
                IpvlanFlag::Bridge => IpVlanFlags::empty(),
                IpvlanFlag::Private => IpVlanFlags::Private,
                IpvlanFlag::Vepa => IpVlanFlags::Vepa,
            });
            (InfoKind::IpVlan, InfoData::IpVlan(vec![mode, flags]))
        }
    };
    let attributes = vec![
        LinkAttribute::Link(parent.index),
        LinkAttribute::NetNsFd(namespace.as_raw_fd()),
        LinkAttribute::LinkInfo(vec![LinkInfo::Kind(kind), LinkInfo::Data(data)]),
    ];
    let message = encode(libc::RTM_NEWLINK, CREATE_NEW, &named_link(name, attributes));
    Request::new(
        format!("create an interface on parent {}", parent.name),
        message,
    )
}

fn new_link(name: &str, attributes: Vec<LinkAttribute>) -> Request {
    let message = encode(libc::RTM_NEWLINK, CREATE_NEW, &named_link(name, attributes));
    Request::new(format!("create interface {name}"), message)
}

/// Renames a link that is down.
pub(crate) fn rename(index: u32, name: &str) -> Request {
    let mut link = named_link(name, []);
    link.header.index = index;
    Request::new(
        format!("rename interface to {name}"),
        encode(libc::RTM_NEWLINK, 0, &link),
    )
}

pub(crate) fn set_mtu(name: &str, mtu: u32) -> Request {
    let message = set_link(name, LinkAttribute::Mtu(mtu));
    Request::new(format!("set MTU of interface {name}"), message)
}

pub(crate) fn set_mac(name: &str, mac: Mac) -> Request {
    let message = set_link(name, link_address(mac));
    Request::new(format!("set MAC address of interface {name}"), message)
}

/// Records the link's owner. The kernel ignores an alias at link creation.
pub(crate) fn set_alias(name: &str, owner: &str) -> Request {
    let message = set_link(name, LinkAttribute::IfAlias(owner.into()));
    Request::new(format!("set alias of interface {name}"), message)
}

/// Lets a container reach its own published port: with br_netfilter, the packet leaves by the bridge port
/// that it arrived on.
pub(crate) fn set_hairpin(name: &str) -> Request {
    let message = set_bridge_port(name, InfoBridgePort::HairpinMode(true));
    Request::new(format!("enable hairpin mode on interface {name}"), message)
}

/// Blocks traffic to the other isolated ports of the bridge. Requires Linux 4.18.
pub(crate) fn set_isolated(name: &str) -> Request {
    let message = set_bridge_port(name, InfoBridgePort::Isolated(true));
    Request::new(
        format!("enable port isolation on interface {name}"),
        message,
    )
}

/// Makes `name` a port of a bridge.
pub(crate) fn set_master(name: &str, bridge: u32) -> Request {
    let message = set_link(name, LinkAttribute::Controller(bridge));
    Request::new(format!("attach interface {name} to its bridge"), message)
}

pub(crate) fn set_up(name: &str) -> Request {
    let mut link = named_link(name, []);
    link.header.flags = LinkFlags::Up;
    link.header.change_mask = LinkFlags::Up;
    let message = encode(libc::RTM_NEWLINK, 0, &link);
    Request::new(format!("set interface {name} up"), message)
}

/// Assigns a link to a group, so that many can be deleted at once.
pub(super) fn set_group(index: u32, group: u32) -> Request {
    let message = group_message(libc::RTM_NEWLINK, index, group);
    Request::new(format!("set group of interface {index}"), message)
}

pub(super) fn delete_group(group: u32) -> Request {
    let message = group_message(libc::RTM_DELLINK, 0, group);
    Request::new("delete interfaces", message)
}

fn group_message(kind: u16, index: u32, group: u32) -> Message {
    let mut link = LinkMessage::default();
    link.header.index = index;
    link.attributes.push(LinkAttribute::Group(group));
    encode(kind, 0, &link)
}

/// Adds an address and its subnet route. Idempotent.
pub(crate) fn add_address(index: u32, address: impl Into<IpAddr>, prefix: u8) -> Request {
    let address = address.into();
    let mut message = address_message(index, address, prefix);
    message.attributes.push(AddressAttribute::Address(address));
    match address {
        IpAddr::V4(address) => {
            if let Ok(subnet) = Subnet::containing(address, prefix)
                && prefix < 31
            {
                message
                    .attributes
                    .push(AddressAttribute::Broadcast(subnet.last()));
            }
        }
        // Duplicate address detection takes a second, and IPAM already guarantees uniqueness.
        IpAddr::V6(_) => message.header.flags = AddressHeaderFlags::NoDad,
    }
    let message = encode(libc::RTM_NEWADDR, CREATE_OR_REPLACE, &message);
    Request::new(format!("add address {address}/{prefix}"), message)
}

/// Adds or renews a labelled /32 address, which the kernel removes after `lease`.
pub(crate) fn lease_address(
    index: u32,
    address: Ipv4Addr,
    label: &str,
    lease: Option<Duration>,
) -> Request {
    let seconds = lease.and_then(|lease| lease.as_secs().try_into().ok());
    let mut lifetime = AddressCacheInfo::default();
    // The largest value means forever.
    lifetime.ifa_valid = seconds.unwrap_or(u32::MAX);
    lifetime.ifa_preferred = lifetime.ifa_valid;
    let mut message = address_message(index, address.into(), 32);
    message.attributes.extend([
        AddressAttribute::Label(label.into()),
        AddressAttribute::CacheInfo(lifetime),
    ]);
    let message = encode(libc::RTM_NEWADDR, CREATE_OR_REPLACE, &message);
    Request::new(format!("add address {address}"), message)
}

/// Removes an address and its subnet route.
pub(crate) fn delete_address(index: u32, address: impl Into<IpAddr>, prefix: u8) -> Request {
    let address = address.into();
    let message = encode(
        libc::RTM_DELADDR,
        0,
        &address_message(index, address, prefix),
    );
    Request::new(format!("delete address {address}/{prefix}"), message)
}

fn address_message(index: u32, address: IpAddr, prefix: u8) -> AddressMessage {
    let mut message = AddressMessage::default();
    message.header.family = family(address);
    message.header.prefix_len = prefix;
    message.header.index = index;
    message.attributes.push(AddressAttribute::Local(address));
    message
}

/// Sets the default route of the gateway's address family, replacing any existing one.
pub(crate) fn add_default_route(index: u32, gateway: impl Into<IpAddr>) -> Request {
    let gateway = gateway.into();
    let message = encode(
        libc::RTM_NEWROUTE,
        CREATE_OR_REPLACE,
        &route_via(index, gateway),
    );
    Request::new(format!("add default route via {gateway}"), message)
}

/// Routes a subnet through an on-link gateway.
pub(crate) fn add_route(index: u32, to: Subnet, gateway: Ipv4Addr) -> Request {
    let route = onlink_route(index, to, gateway);
    let message = encode(libc::RTM_NEWROUTE, CREATE_OR_REPLACE, &route);
    Request::new(format!("add route to {to} via {gateway}"), message)
}

/// Routes a subnet into a link that has no link-layer addresses.
pub(crate) fn add_link_route(index: u32, to: IpNet) -> Request {
    let no_gateway = match to {
        IpNet::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpNet::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    add_route_via(index, to, no_gateway)
}

/// Routes a subnet of either family through a gateway that already has a route.
pub(crate) fn add_route_via(index: u32, to: IpNet, gateway: IpAddr) -> Request {
    let mut route = route_via(index, gateway);
    route.header.destination_prefix_length = to.prefix_len();
    route
        .attributes
        .push(RouteAttribute::Destination(to.network().into()));
    let message = encode(libc::RTM_NEWROUTE, CREATE_OR_REPLACE, &route);
    Request::new(format!("add route to {to}"), message)
}

/// [`add_route`] in another routing table.
pub(crate) fn add_table_route(table: u32, index: u32, to: Subnet, gateway: Ipv4Addr) -> Request {
    let mut route = onlink_route(index, to, gateway);
    route.attributes.push(RouteAttribute::Table(table));
    let message = encode(libc::RTM_NEWROUTE, CREATE_OR_REPLACE, &route);
    Request::new(format!("add route to {to} in table {table}"), message)
}

/// `ip rule add fwmark MARK lookup MARK`.
pub(crate) fn add_mark_rule(mark: u32) -> Request {
    Request::new(
        format!("add routing rule {mark:#x}"),
        mark_rule(libc::RTM_NEWRULE, CREATE_NEW, mark),
    )
}

pub(crate) fn delete_mark_rule(mark: u32) -> Request {
    Request::new(
        format!("delete routing rule {mark:#x}"),
        mark_rule(libc::RTM_DELRULE, 0, mark),
    )
}

fn mark_rule(kind: u16, flags: u16, mark: u32) -> Message {
    /// Before the rules of VPNs.
    const PRIORITY: u32 = 90;
    let mut rule = RuleMessage::default();
    rule.header.family = AddressFamily::Inet;
    rule.header.action = RuleAction::ToTable;
    rule.attributes = vec![
        RuleAttribute::Priority(PRIORITY),
        RuleAttribute::FwMark(mark),
        RuleAttribute::Table(mark),
    ];
    // systemd-networkd deletes every other rule that it has not made itself, whenever it restarts.
    let protocol = RuleAttribute::Protocol(RouteProtocol::Kernel);
    rule.attributes
        .extend((kind == libc::RTM_NEWRULE).then_some(protocol));
    encode(kind, flags, &rule)
}

pub(crate) fn delete_route(index: u32, to: Subnet, gateway: Ipv4Addr) -> Request {
    let message = encode(libc::RTM_DELROUTE, 0, &onlink_route(index, to, gateway));
    Request::new(format!("delete route to {to} via {gateway}"), message)
}

fn route_via(index: u32, gateway: IpAddr) -> RouteMessage {
    let mut route = RouteMessage::default();
    route.header.address_family = family(gateway);
    route.header.table = RouteHeader::RT_TABLE_MAIN;
    route.header.protocol = RouteProtocol::Boot;
    route.header.kind = RouteType::Unicast;
    if gateway.is_unspecified() {
        route.header.scope = RouteScope::Link;
    } else {
        route
            .attributes
            .push(RouteAttribute::Gateway(gateway.into()));
    }
    route.attributes.push(RouteAttribute::Oif(index));
    route
}

pub(super) fn onlink_route(index: u32, to: Subnet, gateway: Ipv4Addr) -> RouteMessage {
    let mut route = route_via(index, gateway.into());
    route.header.destination_prefix_length = to.prefix();
    route.header.flags = RouteFlags::OnLink;
    route
        .attributes
        .push(RouteAttribute::Destination(to.address().into()));
    route
}

/// Adds a permanent neighbour entry, so that no ARP or neighbour discovery is needed.
pub(crate) fn add_neighbour(index: u32, address: impl Into<IpAddr>, mac: Mac) -> Request {
    let address = address.into();
    let entry = neighbour(index, address, Some(mac));
    let message = encode(libc::RTM_NEWNEIGH, CREATE_OR_REPLACE, &entry);
    Request::new(format!("add neighbour {address}"), message)
}

pub(crate) fn delete_neighbour(index: u32, address: Ipv4Addr) -> Request {
    let message = encode(
        libc::RTM_DELNEIGH,
        0,
        &neighbour(index, address.into(), None),
    );
    Request::new(format!("delete neighbour {address}"), message)
}

/// Makes a VXLAN link send the frames for `mac` to `host`.
pub(crate) fn add_fdb_entry(index: u32, mac: Mac, host: Ipv4Addr) -> Request {
    let message = encode(
        libc::RTM_NEWNEIGH,
        CREATE_OR_REPLACE,
        &fdb_entry(index, mac, host),
    );
    Request::new(format!("add FDB entry for {mac} via {host}"), message)
}

pub(crate) fn delete_fdb_entry(index: u32, mac: Mac, host: Ipv4Addr) -> Request {
    let message = encode(libc::RTM_DELNEIGH, 0, &fdb_entry(index, mac, host));
    Request::new(format!("delete FDB entry for {mac} via {host}"), message)
}

fn neighbour(index: u32, address: IpAddr, mac: Option<Mac>) -> NeighbourMessage {
    let mut entry = NeighbourMessage::default();
    entry.header.family = family(address);
    entry.header.ifindex = index;
    entry.header.state = NeighbourState::Permanent;
    entry.attributes = vec![NeighbourAttribute::Destination(address.into())];
    let mac = mac.map(|mac| NeighbourAttribute::LinkLayerAddress(mac.octets().into()));
    entry.attributes.extend(mac);
    entry
}

fn fdb_entry(index: u32, mac: Mac, host: Ipv4Addr) -> NeighbourMessage {
    let mut entry = neighbour(index, host.into(), Some(mac));
    entry.header.family = AddressFamily::Bridge;
    // `NTF_SELF`: the FDB of the VXLAN device, not that of its bridge.
    entry.header.flags = NeighbourFlags::Own;
    entry
}

fn family(address: IpAddr) -> AddressFamily {
    match address {
        IpAddr::V4(_) => AddressFamily::Inet,
        IpAddr::V6(_) => AddressFamily::Inet6,
    }
}
