//! Renders the rules that delegate network policy enforcement for routed requests to the proxy.
//!
//! The packet filter sees a proxied request as two connections, neither of which has both the client and the
//! server. It lets them pass, but only for the pods and endpoints whose policies the proxy has loaded. This
//! table only classifies packets; the policy table decides.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use orc_base::subnet::Subnet;
use orc_host::ingress::policies::{Delegation, PROXY_GID};

use crate::cluster::overlay::Overlay;
use crate::cluster::segments::address_set;
use crate::firewall::ruleset::Field::{self, Destination, SocketGroup, Source};
use crate::firewall::ruleset::Statement::{
    DnatBalance, DnatMap, Dport, Equals, FibDaddrLocal, InSet, InSubnet, Oifname, SetMark, Snat,
};
use crate::firewall::ruleset::{
    Balancing, Chain, Elements, Family, HookKind, HookPoint, MapValueType, Ruleset, Set, Table,
    Type, Value,
};
use crate::model::Protocol;

/// Marks packets to the proxy from a pod whose egress rules the proxy has loaded.
pub(super) const KNOWN_CALLER_MARK: u32 = 0x6e00_0001;
/// Marks packets to the proxy from any other pod.
pub(super) const OTHER_CALLER_MARK: u32 = 0x6e00_0002;

const PRIORITY_AFTER_DNAT: i32 = -95;
const PRIORITY_BEFORE_POLICIES: i32 = -1;
const PRIORITY_BEFORE_SNAT: i32 = 96;

pub(crate) fn table_name(main_table: &str) -> String {
    format!("{main_table}_proxy")
}

/// The source address of connections that a node's proxy has authorized. No pod or other process uses it.
pub(super) fn proxy_address(pods: Subnet) -> Ipv4Addr {
    pods.last()
}

/// `nodes` are the addresses of the other nodes. With `ipv6`, the rules are meant for translation to the IPv6
/// table.
pub(crate) fn render(
    name: &str,
    delegation: &Delegation,
    overlay: &Overlay,
    nodes: &BTreeSet<Ipv4Addr>,
    ipv6: bool,
) -> Ruleset {
    let has_policies = !(delegation.callers.is_empty() && delegation.endpoints.is_empty());
    if !has_policies && delegation.ports.is_empty() {
        return Ruleset::default();
    }
    let is_rootless = orc_base::bridge_net::is_separate();
    if !has_policies && !is_rootless {
        let tables = (!ipv6 && !overlay.peers.is_empty())
            .then(|| overlay_redirect_table(name, &delegation.ports, overlay));
        return Ruleset {
            tables: tables.into_iter().collect(),
        };
    }
    let (from_pod, gateway) = (
        InSubnet(Source, overlay.local_pods.into()),
        overlay.local_pods.first_host(),
    );
    let callers = delegation
        .callers
        .iter()
        .filter(|pod| overlay.local_pods.contains(**pod));
    let mut sets = vec![
        address_set("nodes", nodes.clone()),
        address_set("callers", callers.copied().collect()),
        address_set("endpoints", delegation.endpoints.clone()),
    ];
    let internal = delegation.internal_port.filter(|_| !ipv6);
    let mut listeners = Vec::from_iter(internal.map(|port| vec![Dport(Protocol::Tcp, port)]));
    let mut redirects = Vec::new();
    let is_reachable = delegation
        .address
        .is_none_or(|address| address.is_ipv6() == ipv6 && !address.is_loopback());
    let bound = delegation
        .address
        .filter(|address| !address.is_unspecified());
    for &port in delegation.ports.iter().filter(|_| is_reachable) {
        let to_port = Dport(Protocol::Tcp, port);
        // Another node's proxy may lack the pod's rules. This one has them, and the same routes.
        let mut destinations = vec![InSet(vec![Destination], "nodes".into())];
        let target = if is_rootless {
            // Only the internal listener is in the namespace of the bridges.
            let Some(internal) = internal else { continue };
            destinations.push(FibDaddrLocal);
            (IpAddr::V4(gateway), internal)
        } else {
            let address = bound.map(|address| Equals(Destination, Value::Address(address)));
            listeners.push(address.into_iter().chain([to_port.clone()]).collect());
            (
                bound.unwrap_or(IpAddr::V4(if ipv6 { gateway } else { overlay.address })),
                port,
            )
        };
        let map = format!("port_{port}");
        sets.push(Set::single_target(map.clone(), target.into()));
        redirects.extend(destinations.into_iter().map(|destination| {
            vec![
                from_pod.clone(),
                to_port.clone(),
                destination,
                DnatBalance(Family::Ip, Balancing::RoundRobin(1), map.clone()),
            ]
        }));
    }
    for rule in &mut listeners {
        rule.extend([
            from_pod.clone(),
            SetMark(OTHER_CALLER_MARK),
            InSet(vec![Source], "callers".into()),
            SetMark(KNOWN_CALLER_MARK),
        ]);
    }
    let authorized = vec![
        Oifname(overlay.interface()),
        Equals(SocketGroup, Value::Number(PROXY_GID)),
        InSet(vec![Destination], "endpoints".into()),
        Snat(proxy_address(overlay.local_pods).into()),
    ];
    let chains = vec![
        Chain::base(
            "prerouting",
            HookKind::Nat,
            HookPoint::Prerouting,
            PRIORITY_AFTER_DNAT,
            redirects,
        ),
        Chain::base(
            "input",
            HookKind::Filter,
            HookPoint::Input,
            PRIORITY_BEFORE_POLICIES,
            listeners,
        ),
        Chain::base(
            "postrouting",
            HookKind::Nat,
            HookPoint::Postrouting,
            PRIORITY_BEFORE_SNAT,
            vec![authorized],
        ),
    ];
    Ruleset {
        tables: vec![Table {
            family: Family::Ip,
            name: name.to_owned(),
            sets,
            chains,
        }],
    }
}

/// Without policies, only the pod's source address must be preserved. Its node DNATs another node's address
/// to that node's overlay address, and the other node translates it back.
fn overlay_redirect_table(name: &str, ports: &[u16], overlay: &Overlay) -> Table {
    let outward = overlay
        .peers
        .iter()
        .map(|peer| (peer.address, peer.pods.address()));
    let pairs: BTreeMap<_, _> = outward
        .chain([(overlay.local_pods.address(), overlay.address)])
        .collect();
    let elements = pairs.into_iter().flat_map(|(from, to)| {
        ports.iter().map(move |&port| {
            let key = vec![
                Value::Address(from.into()),
                Value::Protocol(Protocol::Tcp),
                Value::Port(port),
            ];
            (key, vec![Value::Address(to.into()), Value::Port(port)])
        })
    });
    let map = Set {
        name: "listeners".into(),
        key: vec![Type::Address, Type::Protocol, Type::Port],
        to: Some(MapValueType::Data(vec![Type::Address, Type::Port])),
        elements: Elements::Data(elements.collect()),
    };
    let key = vec![Destination, Field::Protocol, Field::DestinationPort];
    let rule = vec![
        InSubnet(Source, overlay.cluster.into()),
        DnatMap(Family::Ip, key, "listeners"),
    ];
    Table {
        family: Family::Ip,
        name: name.to_owned(),
        sets: vec![map],
        chains: vec![Chain::base(
            "prerouting",
            HookKind::Nat,
            HookPoint::Prerouting,
            PRIORITY_AFTER_DNAT,
            vec![rule],
        )],
    }
}
