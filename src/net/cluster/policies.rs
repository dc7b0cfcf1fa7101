//! The rules of Kubernetes network policies, for the pods of this node.
//!
//! They are in the forward hook, where a Service's address is already that of its endpoint and the source is still
//! the client's. Not every kernel tracks connections on a bridge, so packets between an isolated pod and its
//! neighbours are handed to the host, which routes them back. A pod's node can always reach it, and the pod the
//! node's DNS server.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use orc_host::policy::{Allowed, Block, Peers, PodPolicy, Ports};

use crate::addressing::address::Mac;
use crate::cluster::segments::{Own, addresses, resolver, resolvers};
use crate::firewall::ruleset::{
    Chain, Elements, Family, Field, Frame, HookKind, HookPoint, MapTo, Rule, Ruleset, Set,
    Statement, Table, Type, Value, Verdict,
};

/// Before br_netfilter looks at a frame.
const FIRST: i32 = -300;

/// What the table is called beside the one of networks.
pub(crate) fn table(networks: &str) -> String {
    format!("{networks}_policies")
}

/// With `ipv6`, the rules are for [`crate::cluster::ipv6::translate`]: they have the IPv6 blocks instead.
pub(crate) fn render(
    name: &str,
    pods: &BTreeMap<Ipv4Addr, PodPolicy>,
    own: Own,
    ipv6: bool,
) -> Ruleset {
    if pods.is_empty() {
        return Ruleset::default();
    }
    let mut table = Table {
        family: Family::Ip,
        name: name.to_owned(),
        sets: vec![resolvers(own.gateway)],
        chains: Vec::new(),
    };
    let mut peer_sets = BTreeMap::new();
    for (direction, pod_field, peer_field) in [
        ("ingress", Field::Destination, Field::Source),
        ("egress", Field::Source, Field::Destination),
    ] {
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
            table.chains.push(Chain::plain(
                &chain,
                rules.chain([vec![Statement::Do(Verdict::Drop)]]).collect(),
            ));
            verdicts.push((
                vec![Value::Address((*address).into())],
                Verdict::Goto(chain),
            ));
        }
        table.sets.push(Set {
            name: direction.into(),
            key: vec![Type::Address],
            to: Some(MapTo::Verdict),
            elements: Elements::Verdicts(verdicts),
        });
        let (answers, choose) = (
            vec![Statement::Established, Statement::Do(Verdict::Accept)],
            vec![Statement::Choose(vec![pod_field], direction)],
        );
        if direction == "egress" {
            table.chains.push(Chain::base(
                "to_node",
                HookKind::Filter,
                HookPoint::Input,
                0,
                vec![answers.clone(), resolver(), choose.clone()],
            ));
        }
        table.chains.push(Chain::base(
            direction,
            HookKind::Filter,
            HookPoint::Forward,
            0,
            vec![answers, choose],
        ));
    }
    table.sets.extend(
        peer_sets
            .into_iter()
            .map(|(pods, name)| addresses(name, pods.iter().copied().collect())),
    );
    Ruleset {
        tables: [table]
            .into_iter()
            .chain(own.bridge_filter.then(|| detour(name, pods, own, ipv6)))
            .collect(),
    }
}

/// `None` if it allows nothing in this family.
fn rule<'a>(
    allowed: &'a Allowed,
    ipv6: bool,
    peer: Field,
    sets: &mut BTreeMap<&'a [Ipv4Addr], String>,
) -> Option<Rule> {
    let mut rule = match &allowed.peers {
        _ if ipv6 && let Some(block) = &allowed.ipv6 => within(peer, block),
        Peers::Any => Vec::new(),
        Peers::Pods(pods) => {
            let name = format!("peers_{}", sets.len());
            vec![Statement::In(
                vec![peer],
                sets.entry(pods).or_insert(name).clone().into(),
            )]
        }
        Peers::Block(_) if ipv6 => return None,
        Peers::Block(block) => within(peer, block),
    };
    rule.extend(allowed.ports.map(
        |Ports {
             protocol,
             first,
             last,
         }| Statement::ToPorts(protocol, first, last),
    ));
    rule.push(Statement::Do(Verdict::Accept));
    Some(rule)
}

fn within<A: Copy + Into<IpAddr>>(peer: Field, block: &Block<A>) -> Rule {
    let subnet = |(address, prefix): (A, u8)| {
        let address = address.into();
        IpNet::new(address, prefix)
            .unwrap_or(address.into())
            .trunc()
    };
    let except = block.except.iter();
    let except = except.map(|part| Statement::NotWithin(peer, subnet(*part)));
    [Statement::Within(peer, subnet(block.subnet))]
        .into_iter()
        .chain(except)
        .collect()
}

fn detour(name: &str, pods: &BTreeMap<Ipv4Addr, PodPolicy>, own: Own, ipv6: bool) -> Table {
    let isolated = |field| Statement::In(vec![field], "isolated".into());
    let to_host = |field| {
        let neighbours = [Field::Source, Field::Destination]
            .map(|field| Statement::Within(field, own.pods.into()));
        [[Statement::Carries(Frame::Ip), isolated(field)], neighbours]
            .into_iter()
            .flatten()
            .chain([Statement::ToHost(Mac::from_address(own.gateway))])
            .collect()
    };
    // What is still bridged is a broadcast, or has a forged destination.
    let bridged = |field| {
        vec![
            Statement::Carries(Frame::Ip),
            isolated(field),
            Statement::Do(Verdict::Drop),
        ]
    };
    // Recent kernels let no rule rewrite a frame in a user namespace. The host answers ARP for all pods instead.
    let arp = vec![
        Statement::Carries(Frame::Arp),
        Statement::Within(Field::ArpSource, own.pods.into()),
        Statement::Do(Verdict::Drop),
    ];
    let (rewrites, drops) = match orc_base::bridge_net::is_separate() {
        true => (
            Vec::new(),
            [bridged(Field::Source), bridged(Field::Destination)]
                .into_iter()
                .chain((!ipv6).then_some(arp))
                .collect(),
        ),
        false => (
            vec![to_host(Field::Source), to_host(Field::Destination)],
            vec![bridged(Field::Source)],
        ),
    };
    Table {
        family: Family::Bridge,
        name: name.to_owned(),
        sets: vec![addresses("isolated", pods.keys().copied().collect())],
        chains: vec![
            Chain::base(
                "prerouting",
                HookKind::Filter,
                HookPoint::Prerouting,
                FIRST,
                rewrites,
            ),
            Chain::base("forward", HookKind::Filter, HookPoint::Forward, 0, drops),
        ],
    }
}
