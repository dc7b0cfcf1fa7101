//! Renders the rules of Kubernetes network policies for this node's pods.
//!
//! The rules are in the forward hook, where a Service address has already been translated to an endpoint and
//! the source is still the client. Pods send everything through their gateway, and the bridge drops frames of
//! an isolated pod that bypass it. A pod can always reach itself and its node's DNS server, and its node can
//! always reach it.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use orc_host::network::policy::{AllowRule, IpBlock, Peers, PodPolicy, PortRange};

use crate::cluster::delegation::{KNOWN_CALLER_MARK, OTHER_CALLER_MARK, proxy_address};
use crate::cluster::overlay::Peer;
use crate::cluster::segments::{
    LocalNode, accept_dns_rule, address_set, resolver_set, unrouted_chain,
};
use crate::firewall::ruleset::{
    Chain, Elements, EtherType, Family, Field, HookKind, HookPoint, MapValueType, Rule, Ruleset,
    Set, Statement, Table, Type, Value, Verdict,
};
use crate::model::Protocol;

pub(crate) fn table_name(main_table: &str) -> String {
    format!("{main_table}_policies")
}

/// With `ipv6`, the rules use the IPv6 blocks and are meant as input to [`crate::cluster::ipv6::translate`].
pub(crate) fn render(
    name: &str,
    pods: &BTreeMap<Ipv4Addr, PodPolicy>,
    local: LocalNode,
    nodes: &[Peer],
    ipv6: bool,
) -> Ruleset {
    if pods.is_empty() {
        return Ruleset::default();
    }
    let confined = pods.iter().filter(|(_, policy)| policy.egress.is_some());
    let mut table = Table {
        family: Family::Ip,
        name: name.to_owned(),
        sets: vec![
            resolver_set(local),
            address_set(
                "proxies",
                nodes.iter().map(|node| proxy_address(node.pods)).collect(),
            ),
            address_set("confined", confined.map(|(pod, _)| *pod).collect()),
        ],
        chains: base_chains(),
    };
    let mut peer_sets = BTreeMap::new();
    for (direction, peer_field) in [("ingress", Field::Source), ("egress", Field::Destination)] {
        let mut verdicts = Vec::new();
        for (address, policy) in pods {
            let Some(allowed) = (if direction == "ingress" {
                &policy.ingress
            } else {
                &policy.egress
            }) else {
                continue;
            };
            let chain = format!("{direction}_{}", address.to_bits());
            let rules = allowed
                .iter()
                .filter_map(|allowed| rule(allowed, ipv6, peer_field, &mut peer_sets));
            let allow_self = vec![
                Statement::Equals(peer_field, Value::Address((*address).into())),
                Statement::Verdict(Verdict::Accept),
            ];
            table.chains.push(Chain::regular(
                &chain,
                rules
                    .chain([allow_self, vec![Statement::Verdict(Verdict::Drop)]])
                    .collect(),
            ));
            verdicts.push((
                vec![Value::Address((*address).into())],
                Verdict::Goto(chain),
            ));
        }
        table.sets.push(Set {
            name: direction.into(),
            key: vec![Type::Address],
            to: Some(MapValueType::Verdict),
            elements: Elements::Verdicts(verdicts),
        });
    }
    table.sets.extend(
        peer_sets
            .into_iter()
            .map(|(pods, name)| address_set(name, pods.iter().copied().collect())),
    );
    refuse_direct_calls(&mut table, pods, local, nodes);
    Ruleset {
        tables: [table]
            .into_iter()
            .chain(local.bridge_filter.then(|| bridge_table(name, pods, local)))
            .collect(),
    }
}

/// The caller's node sends a call to its proxy only once it has learned the replica's address, so the replica's node
/// refuses other pods until then. What this node has translated is for a published port, or was known to it.
fn refuse_direct_calls(
    table: &mut Table,
    pods: &BTreeMap<Ipv4Addr, PodPolicy>,
    local: LocalNode,
    nodes: &[Peer],
) {
    use Statement::{CtStatusDnat, Established, InSet, InSubnet, Reject};
    let keys = Vec::from_iter(pods.iter().flat_map(|(pod, policy)| {
        policy.proxied_ports.iter().map(|port| {
            vec![
                Value::Address((*pod).into()),
                Value::Protocol(Protocol::Tcp),
                Value::Port(*port),
            ]
        })
    }));
    if keys.is_empty() {
        return;
    }
    let own = |Peer { pods, .. }: &Peer| [pods.address(), pods.first_host(), proxy_address(*pods)];
    let types = [Type::Address, Type::Protocol, Type::Port];
    table.sets.extend([
        Set::from_keys("proxied", &types, keys),
        address_set("nodes", nodes.iter().flat_map(own).collect()),
    ]);
    let from_node = InSet(vec![Field::Source], "nodes".into());
    let accepted = [Established, CtStatusDnat, from_node];
    let accepted = accepted.map(|test| vec![test, Statement::Verdict(Verdict::Accept)]);
    let target = vec![Field::Destination, Field::Protocol, Field::DestinationPort];
    let refused = vec![
        InSubnet(Field::Source, local.cluster.into()),
        InSet(target, "proxied".into()),
        Reject(Family::Ip),
    ];
    let rules = accepted.into_iter().chain([refused]).collect();
    let chain = Chain::base(
        "direct_calls",
        HookKind::Filter,
        HookPoint::Forward,
        0,
        rules,
    );
    table.chains.push(chain);
}

/// `None` if `allowed` matches nothing in this address family.
fn rule<'a>(
    allowed: &'a AllowRule,
    ipv6: bool,
    peer: Field,
    sets: &mut BTreeMap<&'a [Ipv4Addr], String>,
) -> Option<Rule> {
    let mut rule = match &allowed.peers {
        _ if ipv6 && let Some(block) = &allowed.ipv6 => match_block(peer, block),
        Peers::Any => Vec::new(),
        Peers::Pods(pods) => {
            let name = format!("peers_{}", sets.len());
            vec![Statement::InSet(
                vec![peer],
                sets.entry(pods).or_insert(name).clone().into(),
            )]
        }
        Peers::Block(_) if ipv6 => return None,
        Peers::Block(block) => match_block(peer, block),
    };
    rule.extend(allowed.ports.map(
        |PortRange {
             protocol,
             first,
             last,
         }| Statement::DportRange(protocol, first, last),
    ));
    rule.push(Statement::Verdict(Verdict::Accept));
    Some(rule)
}

fn match_block<A: Copy + Into<IpAddr>>(peer: Field, block: &IpBlock<A>) -> Rule {
    let subnet = |(address, prefix): (A, u8)| {
        let address = address.into();
        IpNet::new(address, prefix)
            .unwrap_or(address.into())
            .trunc()
    };
    let except = block.except.iter();
    let except = except.map(|part| Statement::NotInSubnet(peer, subnet(*part)));
    [Statement::InSubnet(peer, subnet(block.subnet))]
        .into_iter()
        .chain(except)
        .collect()
}

fn base_chains() -> Vec<Chain> {
    use Field::{Destination, Mark, Source};
    use Statement::{CtStatusDnat, Equals, Established, InSet, InSubnet, Vmap};
    let chain = |name, point, mut rules: Vec<Rule>| {
        rules.insert(0, vec![Established, Statement::Verdict(Verdict::Accept)]);
        Chain::base(name, HookKind::Filter, point, 0, rules)
    };
    let (ingress, egress) = (
        Vmap(vec![Destination], "ingress"),
        Vmap(vec![Source], "egress"),
    );
    let from_proxy = vec![
        InSet(vec![Source], "proxies".into()),
        Equals(Field::Protocol, Value::Protocol(Protocol::Tcp)),
        Statement::Verdict(Verdict::Accept),
    ];
    let to_node = vec![
        accept_dns_rule(),
        vec![
            Equals(Mark, Value::Number(KNOWN_CALLER_MARK)),
            Statement::Verdict(Verdict::Accept),
        ],
        // The proxy has not loaded this pod's rules, and would let it reach any endpoint.
        vec![
            Equals(Mark, Value::Number(OTHER_CALLER_MARK)),
            InSet(vec![Source], "confined".into()),
            Statement::Verdict(Verdict::Drop),
        ],
        vec![egress.clone()],
    ];
    let mut chains = vec![
        chain(
            "ingress",
            HookPoint::Forward,
            vec![from_proxy, vec![ingress.clone()]],
        ),
        chain("egress", HookPoint::Forward, vec![vec![egress]]),
        chain("to_node", HookPoint::Input, to_node),
    ];
    if orc_base::bridge_net::is_separate() {
        // A rootless daemon relays node port clients, which must not be mistaken for the node itself.
        let relayed = vec![
            CtStatusDnat,
            InSubnet(Source, IpAddr::V4(Ipv4Addr::LOCALHOST).into()),
            ingress,
        ];
        chains.push(chain("relayed", HookPoint::Output, vec![relayed]));
    }
    chains
}

fn bridge_table(name: &str, pods: &BTreeMap<Ipv4Addr, PodPolicy>, local: LocalNode) -> Table {
    let rules = [Field::Source, Field::Destination].map(|field| {
        vec![
            Statement::MetaProtocol(EtherType::Ip),
            Statement::InSet(vec![field], "isolated".into()),
            Statement::Verdict(Verdict::Drop),
        ]
    });
    Table {
        family: Family::Bridge,
        name: name.to_owned(),
        sets: vec![address_set("isolated", pods.keys().copied().collect())],
        chains: vec![unrouted_chain(local.gateway, rules.into())],
    }
}
