//! The anti-spoofing table of the bridge family: frames from a container must carry the addresses that were
//! assigned to it.

use std::net::IpAddr;

use orc_base::subnet::Subnet6;

use crate::firewall::rules::{RenderInput, pods};
use crate::firewall::ruleset::{
    Chain, Elements, EtherType, Family, Field, HookKind, HookPoint, Icmp6, MapValueType, Set,
    Statement, Table, Type, Value, Verdict,
};
use crate::model::Endpoint;

/// The base chain, which sees each frame as it enters a bridge.
const PREROUTING_CHAIN: &str = "wire";
/// Drops frames whose source addresses were not assigned to their port.
const CHECK_SOURCE_CHAIN: &str = "hold";
/// Checks neighbour discovery messages that have a valid source address.
const CHECK_NDP_CHAIN: &str = "hold6";
/// Drops neighbour advertisements for an address that is not the sender's.
const CHECK_TARGET_CHAIN: &str = "about_itself";
/// The bridge ports of containers that may not forward.
const RESTRICTED_PORTS_SET: &str = "held";
/// The assigned combinations of port, MAC address and IPv4 address.
const ASSIGNED_SET: &str = "own";
/// The same for IPv6.
const ASSIGNED6_SET: &str = "own6";
/// Verdicts by ICMPv6 type.
const NDP_VMAP: &str = "spoken";

pub(super) fn bridge_table(input: &RenderInput<'_>) -> Table {
    let restricted = || {
        input
            .sandboxes
            .values()
            .filter(|sandbox| !sandbox.forwards)
            .flat_map(|sandbox| &sandbox.endpoints)
    };
    let address_set = |name, address, in_family: fn(&IpAddr) -> bool| {
        let entries = restricted().flat_map(|endpoint| {
            let addresses = endpoint.addresses().into_iter().map(|(address, _)| address);
            addresses
                .filter(in_family)
                .map(|address| assigned_address_key(endpoint, address))
        });
        Set::from_keys(
            name,
            &[Type::Interface, Type::Mac, address],
            entries.collect(),
        )
    };
    let with_ipv6 = input
        .networks
        .values()
        .any(|network| network.ipv6.is_some());
    let mut sets = vec![
        Set::from_keys(
            RESTRICTED_PORTS_SET,
            &[Type::Interface],
            restricted()
                .map(|endpoint| vec![Value::Interface(endpoint.veth.clone())])
                .collect(),
        ),
        address_set(ASSIGNED_SET, Type::Address, IpAddr::is_ipv4),
    ];
    let mut chains = vec![anti_spoof_base_chain(), anti_spoof_chain(with_ipv6)];
    if with_ipv6 {
        sets.push(address_set(ASSIGNED6_SET, Type::Address6, IpAddr::is_ipv6));
        sets.push(ndp_verdict_map());
        chains.extend(anti_spoof6_chains());
        if let Some((_, endpoints)) = pods(input) {
            let ports = endpoints.map(|endpoint| vec![Value::Interface(endpoint.veth.clone())]);
            sets.push(Set::from_keys("pods", &[Type::Interface], ports.collect()));
            chains.push(link_local_chain());
        }
    }
    Table {
        family: Family::Bridge,
        name: input.table.to_owned(),
        sets,
        chains,
    }
}

/// Network policies do not cover the link-local addresses of pods, so those may carry only ICMPv6.
fn link_local_chain() -> Chain {
    use Statement::{InSet, InSubnet, L4protoIcmp6, MetaProtocol};
    let mut rules = vec![vec![
        MetaProtocol(EtherType::Ip6),
        L4protoIcmp6,
        Statement::Verdict(Verdict::Accept),
    ]];
    rules.extend([Field::Source6, Field::Destination6].map(|field| {
        vec![
            MetaProtocol(EtherType::Ip6),
            InSubnet(field, Subnet6::literal6(0xfe80, 10).into()),
            InSet(vec![Field::InInterface], "pods".into()),
            Statement::Verdict(Verdict::Drop),
        ]
    }));
    Chain::base(
        "link_local",
        HookKind::Filter,
        HookPoint::Prerouting,
        -300,
        rules,
    )
}

fn assigned_address_key(endpoint: &Endpoint, address: IpAddr) -> Vec<Value> {
    vec![
        Value::Interface(endpoint.veth.clone()),
        Value::Mac(endpoint.mac),
        Value::Address(address),
    ]
}

fn anti_spoof_base_chain() -> Chain {
    use Statement::InSet;
    Chain::base(
        PREROUTING_CHAIN,
        HookKind::Filter,
        HookPoint::Prerouting,
        -300,
        vec![vec![
            InSet(vec![Field::InInterface], RESTRICTED_PORTS_SET.into()),
            Statement::Verdict(Verdict::Goto(CHECK_SOURCE_CHAIN.into())),
        ]],
    )
}

fn anti_spoof_chain(with_ipv6: bool) -> Chain {
    use Field::{ArpSource, ArpSourceMac, InInterface, Source, Source6, SourceMac};
    use Statement::{InSet, MetaProtocol};
    let is_assigned = |fields| InSet(fields, ASSIGNED_SET.into());
    let mut rules = vec![
        vec![
            MetaProtocol(EtherType::Ip),
            is_assigned(vec![InInterface, SourceMac, Source]),
            Statement::Verdict(Verdict::Accept),
        ],
        vec![
            MetaProtocol(EtherType::Arp),
            is_assigned(vec![InInterface, SourceMac, ArpSource]),
            is_assigned(vec![InInterface, ArpSourceMac, ArpSource]),
            Statement::Verdict(Verdict::Accept),
        ],
    ];
    if with_ipv6 {
        rules.push(vec![
            MetaProtocol(EtherType::Ip6),
            InSet(vec![InInterface, SourceMac, Source6], ASSIGNED6_SET.into()),
            Statement::Verdict(Verdict::Goto(CHECK_NDP_CHAIN.into())),
        ]);
    }
    rules.push(vec![Statement::Verdict(Verdict::Drop)]);
    Chain::regular(CHECK_SOURCE_CHAIN, rules)
}

/// The verdicts for neighbour discovery messages that could divert traffic.
fn ndp_verdict_map() -> Set {
    let key = |message| vec![Value::Icmp6(message)];
    Set {
        name: NDP_VMAP.into(),
        key: vec![Type::Icmp6],
        to: Some(MapValueType::Verdict),
        elements: Elements::Verdicts(vec![
            (key(Icmp6::RouterAdvertisement), Verdict::Drop),
            (
                key(Icmp6::NeighbourAdvertisement),
                Verdict::Goto(CHECK_TARGET_CHAIN.into()),
            ),
            (key(Icmp6::Redirect), Verdict::Drop),
        ]),
    }
}

fn anti_spoof6_chains() -> [Chain; 2] {
    use Field::{Icmp6Target, Icmp6Type, InInterface, SourceMac};
    use Statement::{InSet, L4protoIcmp6, Vmap};
    [
        Chain::regular(
            CHECK_NDP_CHAIN,
            vec![
                vec![L4protoIcmp6, Vmap(vec![Icmp6Type], NDP_VMAP)],
                vec![Statement::Verdict(Verdict::Accept)],
            ],
        ),
        Chain::regular(
            CHECK_TARGET_CHAIN,
            vec![
                vec![
                    InSet(
                        vec![InInterface, SourceMac, Icmp6Target],
                        ASSIGNED6_SET.into(),
                    ),
                    Statement::Verdict(Verdict::Accept),
                ],
                vec![Statement::Verdict(Verdict::Drop)],
            ],
        ),
    ]
}
