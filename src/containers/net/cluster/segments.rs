//! Isolates the overlay networks (segments) of a cluster: two pods can communicate only if they share a
//! network.
//!
//! All pods of a node are on one bridge, and all nodes share one overlay, so a network is only a set of
//! filter rules. Rendering is deterministic. Invariants:
//!
//! - Both nodes filter a connection, because each learns about its own pods first. The client's node checks
//!   the original destination, and the server's node checks the endpoint that a Service selected.
//! - A pod that other nodes cannot know about yet accepts remote traffic only from members of its networks.
//! - Published ports are open to all clients, and replies always pass.
//! - A pod that is on no network reaches all such pods, as in Kubernetes, and the networks of its namespace. Only
//!   its own node knows its namespace, so that node checks both the original destination and the endpoint.
//! - A client outside the pod range reaches only published ports. The node that it enters through checks that,
//!   before it masquerades the client.
//! - A pod that is only on internal networks can reach only those and its node's DNS server.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use orc_base::subnet::Subnet;

use crate::addressing::address::Mac;
use crate::firewall::ruleset::{
    Chain, Elements, EtherType, Family, Field, HookKind, HookPoint, MapValueType, Rule, Ruleset,
    Set, Statement, Table, Type, Value, Verdict,
};
use crate::model::Protocol;

/// The base chain of the IP table that filters what pods send.
const EGRESS_BASE_CHAIN: &str = "wire";
/// Maps a pod's source address to its egress chain.
const EGRESS_VMAP: &str = "speakers";
/// The same for the pods that are on no network.
const OUTSIDER_VMAP: &str = "outsiders";
/// Maps a pod's destination address to its ingress chain.
const INGRESS_VMAP: &str = "servers";

/// Before the DNAT of services.
const PRIORITY_BEFORE_SERVICES: i32 = -110;
/// Before br_netfilter processes a frame.
const PRIORITY_BEFORE_BR_NETFILTER: i32 = -300;

/// The target ports of published ports, on the pods of all nodes.
pub(crate) type PublishedTargets = BTreeSet<(Ipv4Addr, Protocol, u16)>;

/// The pods of one network, on all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Segment {
    pub name: String,
    pub pods: BTreeSet<Ipv4Addr>,
    /// Whether the network has no external connectivity.
    pub internal: bool,
    /// The local pods that no EndpointSlice lists yet.
    pub unlisted_pods: BTreeSet<Ipv4Addr>,
    /// The local pods that are on no network and may not reach this one.
    pub outsiders: BTreeSet<Ipv4Addr>,
}

pub(crate) fn table_name(main_table: &str) -> String {
    format!("{main_table}_segments")
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct LocalNode {
    /// The pod range of all nodes.
    pub(crate) cluster: Subnet,
    /// The node's pod subnet.
    pub(crate) pods: Subnet,
    /// Also the address of the DNS server.
    pub(crate) gateway: Ipv4Addr,
    /// The port that the DNS server has bound, to which port 53 is mapped.
    pub(crate) dns_port: u16,
    /// Whether the kernel supports bridge filtering. Without it, a pod can bypass the gateway to reach
    /// another local pod.
    pub(crate) bridge_filter: bool,
}

/// Renders no table if the cluster has no network.
pub(crate) fn render(
    table: &str,
    segments: &[Segment],
    local: LocalNode,
    published: &PublishedTargets,
) -> Ruleset {
    if segments.is_empty() {
        return Ruleset::default();
    }
    let members = PodGroups::members(segments, local.pods);
    let outsiders = PodGroups::outsiders(segments);
    let new_table = |family| members.table(table, &outsiders, segments, family, local);
    let mut tables = vec![new_table(Family::Ip)];
    members.add_ingress(&mut tables[0], segments, local, published);
    if local.bridge_filter {
        tables.push(new_table(Family::Bridge));
    }
    Ruleset { tables }
}

/// Local pods, grouped by the indexes of the networks that they reach.
struct PodGroups(BTreeMap<Vec<usize>, Vec<Ipv4Addr>>);

impl PodGroups {
    fn members(segments: &[Segment], local: Subnet) -> Self {
        let mut memberships: BTreeMap<Ipv4Addr, Vec<usize>> = BTreeMap::new();
        for (index, segment) in segments.iter().enumerate() {
            for pod in segment.pods.range(local.address()..=local.last()) {
                memberships.entry(*pod).or_default().push(index);
            }
        }
        Self::group(memberships)
    }

    /// The pods that are on no network, except for those that reach all networks.
    fn outsiders(segments: &[Segment]) -> Self {
        let pods: BTreeSet<_> = segments.iter().flat_map(|item| &item.outsiders).collect();
        Self::group(pods.into_iter().map(|pod| {
            let open =
                (0..segments.len()).filter(|index| !segments[*index].outsiders.contains(pod));
            (*pod, open.collect())
        }))
    }

    fn group(pods: impl IntoIterator<Item = (Ipv4Addr, Vec<usize>)>) -> Self {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (pod, networks) in pods {
            groups.entry(networks).or_default().push(pod);
        }
        Self(groups)
    }

    /// The table with the rules that filter what these members and the `outsiders` send.
    fn table(
        &self,
        name: &str,
        outsiders: &Self,
        segments: &[Segment],
        family: Family,
        local: LocalNode,
    ) -> Table {
        let reached = self.0.keys().chain(outsiders.0.keys());
        let reached: BTreeSet<usize> = reached.flatten().copied().collect();
        let all = segments.iter().flat_map(|segment| &segment.pods);
        let mut sets = vec![
            self.verdict_map(EGRESS_VMAP, egress_chain_name),
            outsiders.verdict_map(OUTSIDER_VMAP, outsider_chain_name),
            address_set("pods", all.copied().collect()),
        ];
        for index in reached {
            let pods = segments[index].pods.clone();
            sets.push(address_set(network_set_name(index), pods));
        }
        // Traffic to the host or beyond it is routed, so only the IP table can block it.
        let is_internal_only = |networks: &[usize]| {
            family == Family::Ip && networks.iter().all(|index| segments[*index].internal)
        };
        if self.0.keys().any(|networks| is_internal_only(networks)) {
            sets.push(resolver_set(local));
        }
        let mut chains = vec![egress_base_chain(family, local.gateway)];
        for (number, networks) in self.0.keys().enumerate() {
            let mut rules = egress_rules(networks);
            if is_internal_only(networks) {
                rules.push(accept_dns_rule());
                rules.push(vec![Statement::Verdict(Verdict::Drop)]);
            }
            chains.push(Chain::regular(&egress_chain_name(number), rules));
        }
        for (number, networks) in outsiders.0.keys().enumerate() {
            let rules = egress_rules(networks);
            chains.push(Chain::regular(&outsider_chain_name(number), rules));
        }
        Table {
            family,
            name: name.to_owned(),
            sets,
            chains,
        }
    }

    /// Adds the rules that filter a connection by the endpoint that it reaches.
    fn add_ingress(
        &self,
        table: &mut Table,
        segments: &[Segment],
        local: LocalNode,
        published: &PublishedTargets,
    ) {
        use Field::{Destination, DestinationPort, Source};
        use Statement::{Established, InSet, NotInSubnet, Vmap};
        let chain = |number: usize| format!("to_{number}");
        let ports = published.iter().map(|&(pod, protocol, port)| {
            vec![
                Value::Address(pod.into()),
                Value::Protocol(protocol),
                Value::Port(port),
            ]
        });
        let unannounced = segments.iter().flat_map(|segment| &segment.unlisted_pods);
        table.sets.extend([
            self.verdict_map(INGRESS_VMAP, chain),
            Set::from_keys(
                "published",
                &[Type::Address, Type::Protocol, Type::Port],
                ports.collect(),
            ),
            address_set("unannounced", unannounced.copied().collect()),
        ]);
        let rules = vec![
            vec![Established, Statement::Verdict(Verdict::Accept)],
            vec![
                InSet(
                    vec![Destination, Field::Protocol, DestinationPort],
                    "published".into(),
                ),
                Statement::Verdict(Verdict::Accept),
            ],
            [
                vec![NotInSubnet(Source, local.cluster.into())],
                destination_rule("pods", Verdict::Drop),
            ]
            .concat(),
            vec![Vmap(vec![Source], OUTSIDER_VMAP)],
            vec![Vmap(vec![Destination], INGRESS_VMAP)],
        ];
        table.chains.push(Chain::base(
            "ingress",
            HookKind::Filter,
            HookPoint::Forward,
            0,
            rules,
        ));
        let from = |set: String, verdict| {
            vec![InSet(vec![Source], set.into()), Statement::Verdict(verdict)]
        };
        for (number, networks) in self.0.keys().enumerate() {
            let members = networks
                .iter()
                .map(|index| from(network_set_name(*index), Verdict::Accept));
            let others = [
                from("pods".into(), Verdict::Drop),
                [
                    vec![NotInSubnet(Source, local.pods.into())],
                    destination_rule("unannounced", Verdict::Drop),
                ]
                .concat(),
            ];
            table.chains.push(Chain::regular(
                &chain(number),
                members.chain(others).collect(),
            ));
        }
    }

    /// Maps each pod to the chain of its group.
    fn verdict_map(&self, name: &'static str, chain: fn(usize) -> String) -> Set {
        let verdicts = self.0.values().enumerate().flat_map(|(number, pods)| {
            let verdict = Verdict::Goto(chain(number));
            pods.iter()
                .map(move |pod| (vec![Value::Address((*pod).into())], verdict.clone()))
        });
        Set {
            name: name.into(),
            key: vec![Type::Address],
            to: Some(MapValueType::Verdict),
            elements: Elements::Verdicts(verdicts.collect()),
        }
    }
}

fn network_set_name(index: usize) -> String {
    format!("network_{index}")
}

fn egress_chain_name(number: usize) -> String {
    format!("from_{number}")
}

fn outsider_chain_name(number: usize) -> String {
    format!("outsider_{number}")
}

/// Accepts the members of these networks as destinations, and drops those of all others.
fn egress_rules(networks: &[usize]) -> Vec<Rule> {
    let accept = |index: &usize| destination_rule(network_set_name(*index), Verdict::Accept);
    let others = destination_rule("pods", Verdict::Drop);
    networks.iter().map(accept).chain([others]).collect()
}

pub(super) fn address_set(name: impl Into<Cow<'static, str>>, pods: BTreeSet<Ipv4Addr>) -> Set {
    let keys = pods.into_iter().map(|pod| vec![Value::Address(pod.into())]);
    Set::from_keys(name, &[Type::Address], keys.collect())
}

pub(super) fn resolver_set(
    LocalNode {
        gateway, dns_port, ..
    }: LocalNode,
) -> Set {
    let key = |protocol| {
        vec![
            Value::Address(gateway.into()),
            Value::Protocol(protocol),
            Value::Port(dns_port),
        ]
    };
    let keys = [Protocol::Tcp, Protocol::Udp].map(key);
    let types = [Type::Address, Type::Protocol, Type::Port];
    Set::from_keys("resolvers", &types, keys.into())
}

fn destination_rule(set: impl Into<Cow<'static, str>>, verdict: Verdict) -> Rule {
    vec![
        Statement::InSet(vec![Field::Destination], set.into()),
        Statement::Verdict(verdict),
    ]
}

pub(super) fn accept_dns_rule() -> Rule {
    let key = vec![Field::Destination, Field::Protocol, Field::DestinationPort];
    vec![
        Statement::InSet(key, "resolvers".into()),
        Statement::Verdict(Verdict::Accept),
    ]
}

/// A chain for the frames that bypass the gateway. The forward hook would also see frames that br_netfilter
/// bridges after NAT, which the IP rules have already filtered.
pub(super) fn unrouted_chain(gateway: Ipv4Addr, mut rules: Vec<Rule>) -> Chain {
    let is_routed = Statement::Equals(
        Field::DestinationMac,
        Value::Mac(Mac::from_address(gateway)),
    );
    rules.insert(0, vec![is_routed, Statement::Verdict(Verdict::Accept)]);
    Chain::base(
        "unrouted",
        HookKind::Filter,
        HookPoint::Prerouting,
        PRIORITY_BEFORE_BR_NETFILTER,
        rules,
    )
}

fn egress_base_chain(family: Family, gateway: Ipv4Addr) -> Chain {
    use Statement::{Established, MetaProtocol, Vmap};
    let dispatch = [EGRESS_VMAP, OUTSIDER_VMAP].map(|map| Vmap(vec![Field::Source], map));
    match family {
        // Pods send everything through the gateway, so replies need no connection tracking here.
        Family::Bridge => {
            let rules = dispatch.map(|dispatch| vec![MetaProtocol(EtherType::Ip), dispatch]);
            unrouted_chain(gateway, rules.into())
        }
        _ => Chain::base(
            EGRESS_BASE_CHAIN,
            HookKind::Filter,
            HookPoint::Prerouting,
            PRIORITY_BEFORE_SERVICES,
            [vec![Established, Statement::Verdict(Verdict::Accept)]]
                .into_iter()
                .chain(dispatch.map(|dispatch| vec![dispatch]))
                .collect(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A web server on a public and an internal network, a database on the internal one, an unrelated pod
    /// on another node, and a pod without a network in the namespace of that one.
    #[test]
    fn matches_golden_ruleset() {
        let segment = |internal, pods: &[[u8; 2]]| Segment {
            pods: pods.iter().map(|[c, d]| [10, 1, *c, *d].into()).collect(),
            internal,
            ..Segment::default()
        };
        let mut segments = [
            segment(false, &[[1, 2], [2, 9]]),
            segment(true, &[[1, 2], [1, 3]]),
            segment(false, &[[2, 4]]),
        ];
        for segment in &mut segments[..2] {
            segment.outsiders.insert([10, 1, 1, 4].into());
        }
        let local = LocalNode {
            cluster: Subnet::literal([10, 1, 0, 0], 16),
            dns_port: 53,
            pods: Subnet::literal([10, 1, 1, 0], 24),
            gateway: [10, 1, 1, 1].into(),
            bridge_filter: true,
        };
        let published = [([10, 1, 1, 2].into(), Protocol::Tcp, 80)].into();
        let text = render("orc_segments", &segments, local, &published).to_string();
        let expected = include_str!("../tests/segments.golden.nft");
        assert!(
            text == expected,
            "ruleset differs from the golden file:\n{text}"
        );
        let rules = render("orc_segments", &[], local, &published);
        assert_eq!(rules, Ruleset::default());
    }
}
