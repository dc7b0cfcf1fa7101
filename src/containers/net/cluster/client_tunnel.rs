//! Forwards external clients of a node port to an endpoint on another node, preserving their source address.
//!
//! WireGuard accepts only a node's pod addresses from that node, and replies must return through the node
//! that did the NAT. So these connections use a VXLAN tunnel inside the overlay. Each has a conntrack mark
//! that selects the routing table with the same number: [`INBOUND_MARK`] on the ingress node, and the return
//! mark on the endpoint's node.

use std::collections::BTreeSet;

use orc_base::subnet::Subnet;
use orc_base::{Error, Result};
use orc_host::network::cluster::CLIENT_TUNNEL_PORT;

use crate::cluster::overlay::{CLIENT_INTERFACE, Overlay, Peer, VXLAN_OVERHEAD, vtep};
use crate::cluster::segments::address_set;
use crate::firewall::ruleset::{
    Chain, Family, Field, HookKind, HookPoint, Ruleset, Set, Statement, Table, Type, Value, Verdict,
};
use crate::kernel::netns;
use crate::kernel::route::{self, Rtnetlink, VxlanConfig};
use crate::model::Protocol;

const INBOUND_MARK: u32 = 0x6f00_0000;
/// The bits that all the marks share.
const MARK_MASK: u32 = 0xffff_0000;
/// After connection tracking, and before NAT.
const PRIORITY: i32 = -150;
const TCP_IP_HEADERS: u32 = 40;

pub(crate) fn table_name(main_table: &str) -> String {
    format!("{main_table}_clients")
}

fn alias(tag: &str) -> String {
    format!("{tag}:clients")
}

/// Derived from the peer's subnet, so that it survives restarts and changes of other nodes.
fn return_mark(overlay: &Overlay, peer: &Peer) -> u32 {
    let offset = peer.pods.address().to_bits() - overlay.cluster.address().to_bits();
    INBOUND_MARK + 1 + (offset >> (32 - peer.pods.prefix()))
}

/// Renders the rules for the node ports `ports`.
pub(crate) fn render(name: &str, overlay: &Overlay, ports: &BTreeSet<(Protocol, u16)>) -> Ruleset {
    use Field::{Destination, DestinationPort, InInterface, Source, SourceMac};
    use Statement::{
        ClampMss, CtMark, Dport, Equals, Established, FibDaddrLocal, InSet, InSubnet, Interface,
        NotInSubnet, Oifname, RestoreMark, SetCtMark, SetMark,
    };
    let from_node = InSet(vec![Source], "nodes".into());
    let prerouting = vec![
        vec![
            Interface(InInterface, CLIENT_INTERFACE.into()),
            Statement::Verdict(Verdict::Goto("received".into())),
        ],
        // A node would drop a packet with its own source address, so traffic from nodes is masqueraded
        // instead.
        vec![from_node.clone(), Statement::Verdict(Verdict::Accept)],
        vec![
            InSet(vec![Field::Protocol, DestinationPort], "ports".into()),
            NotInSubnet(Source, overlay.cluster.into()),
            FibDaddrLocal,
            SetCtMark(INBOUND_MARK),
        ],
        vec![
            CtMark {
                mask: MARK_MASK,
                value: INBOUND_MARK,
            },
            RestoreMark,
        ],
    ];
    let mut received = vec![
        vec![Established, Statement::Verdict(Verdict::Accept)],
        vec![
            InSubnet(Source, overlay.cluster.into()),
            Statement::Verdict(Verdict::Drop),
        ],
        vec![
            NotInSubnet(Destination, overlay.local_pods.into()),
            Statement::Verdict(Verdict::Drop),
        ],
    ];
    received.extend(overlay.peers.iter().map(|peer| {
        vec![
            Equals(SourceMac, Value::Mac(vtep(peer.pods).1)),
            SetCtMark(return_mark(overlay, peer)),
        ]
    }));
    let encapsulated = Dport(Protocol::Udp, CLIENT_TUNNEL_PORT);
    let input = vec![
        vec![
            encapsulated.clone(),
            Interface(InInterface, overlay.interface()),
            from_node,
            Statement::Verdict(Verdict::Accept),
        ],
        vec![encapsulated, Statement::Verdict(Verdict::Drop)],
        vec![
            Interface(InInterface, CLIENT_INTERFACE.into()),
            Statement::Verdict(Verdict::Drop),
        ],
    ];
    // The outer packet inherits the mark, which would route it into the tunnel again.
    let mss = overlay.mtu.saturating_sub(VXLAN_OVERHEAD + TCP_IP_HEADERS) as u16;
    let postrouting = vec![vec![
        Oifname(CLIENT_INTERFACE.into()),
        SetMark(0),
        ClampMss(mss),
    ]];
    let ports = ports
        .iter()
        .map(|&(protocol, port)| vec![Value::Protocol(protocol), Value::Port(port)]);
    let base = |name, point, rules| Chain::base(name, HookKind::Filter, point, PRIORITY, rules);
    let table = Table {
        family: Family::Ip,
        name: name.to_owned(),
        sets: vec![
            address_set("nodes", overlay.peer_addresses()),
            Set::from_keys("ports", &[Type::Protocol, Type::Port], ports.collect()),
        ],
        chains: vec![
            base("prerouting", HookPoint::Prerouting, prerouting),
            base("input", HookPoint::Input, input),
            base("postrouting", HookPoint::Postrouting, postrouting),
            Chain::regular("received", received),
        ],
    };
    Ruleset {
        tables: vec![table],
    }
}

/// Creates or updates the interface, its routes and their rules.
pub(crate) fn ensure(routes: &mut Rtnetlink, tag: &str, overlay: &Overlay) -> Result<()> {
    let (name, mtu) = (CLIENT_INTERFACE, overlay.mtu.saturating_sub(VXLAN_OVERHEAD));
    let (address, mac) = vtep(overlay.local_pods);
    if routes.link(name)?.is_none() {
        let tunnel = VxlanConfig {
            vni: overlay.vni,
            port: CLIENT_TUNNEL_PORT,
            address,
            mac,
            mtu,
        };
        routes.apply(vec![
            route::create_vxlan(name, &tunnel),
            route::set_alias(name, &alias(tag)),
        ])?;
    }
    let link = routes.require_link(name)?;
    if link.alias != Some(alias(tag)) {
        return Err(Error::conflict(format!(
            "interface {name} already exists and does not belong to this daemon; remove it"
        )));
    }
    netns::ensure_sysctl(&format!("net/ipv6/conf/{name}/disable_ipv6"), "1")?;
    // No unmarked route uses this interface, so strict reverse path filtering would fail. The kernel uses the
    // higher of the two settings; 2 is loose mode, which needs an address on the interface.
    let is_off = netns::read_sysctl("net/ipv4/conf/all/rp_filter").as_deref() == Some("0");
    netns::ensure_sysctl(
        &format!("net/ipv4/conf/{name}/rp_filter"),
        if is_off { "0" } else { "2" },
    )?;
    routes.apply(vec![
        route::set_mtu(name, mtu),
        route::add_address(link.index, address, 32),
        route::set_up(name),
    ])?;
    let mut marks = BTreeSet::from([INBOUND_MARK]);
    for peer in &overlay.peers {
        let ((address, mac), mark) = (vtep(peer.pods), return_mark(overlay, peer));
        marks.insert(mark);
        routes.apply(vec![
            route::add_fdb_entry(link.index, mac, address),
            route::add_neighbour(link.index, address, mac),
            route::add_table_route(INBOUND_MARK, link.index, peer.pods, address),
            route::add_table_route(mark, link.index, Subnet::literal([0; 4], 0), address),
        ])?;
    }
    set_rules(routes, &marks)
}

/// Removes this daemon's tunnel, if it has one. The routes go with the interface.
pub(crate) fn remove(routes: &mut Rtnetlink, tag: &str) -> Result<()> {
    let Some(link) = routes
        .link(CLIENT_INTERFACE)?
        .filter(|link| link.alias == Some(alias(tag)))
    else {
        return Ok(());
    };
    set_rules(routes, &BTreeSet::new())?;
    routes.delete_links(&[link.index])
}

fn set_rules(routes: &mut Rtnetlink, marks: &BTreeSet<u32>) -> Result<()> {
    let present: BTreeSet<_> = routes
        .mark_rules()?
        .into_iter()
        .filter(|mark| mark & MARK_MASK == INBOUND_MARK)
        .collect();
    let stale = present
        .difference(marks)
        .copied()
        .map(route::delete_mark_rule);
    let new = marks
        .difference(&present)
        .copied()
        .map(route::add_mark_rule);
    stale
        .chain(new)
        .try_for_each(|request| routes.apply(vec![request]))
}
