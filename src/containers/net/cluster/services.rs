//! Renders the nftables rules that load-balance services, like kube-proxy's nftables mode.
//!
//! Rendering is deterministic. Services have their own table, so endpoint changes do not touch the rules of
//! networks. Invariants:
//!
//! - New connections are distributed round-robin, at the cost of one map lookup regardless of the number of
//!   services and endpoints. Only services with session affinity differ.
//! - A service address rejects all ports but the service's own. A service without endpoints rejects
//!   connections instead of letting them time out.
//! - Pods keep their source address. Their own node handles their connections to the node ports of any node,
//!   so that policies see both ends. Other clients are masqueraded if the endpoint is on another node, unless
//!   they use the client tunnel.
//! - An entry for [`NodePortClients::Pods`] overrides the others for pods and for the node itself. If its
//!   addresses are another node's, it applies only to pods, and drops their packets while it has no endpoints.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

use orc_base::subnet::Subnet;
use orc_host::network::cluster::{NodePortClients, ServicePort};

use crate::cluster::affinity;
use crate::cluster::segments::address_set;
use crate::firewall::ruleset::{
    Balancing, Chain, Elements, Family, Field, HookKind, HookPoint, MapValueType, Rule, Ruleset,
    Set, Statement, Table, Type, Value, Verdict,
};
use crate::model::Protocol;

/// Before the DNAT of containers' published ports.
const PRIORITY_BEFORE_DNAT: i32 = -105;
/// Before the source NAT of networks.
const PRIORITY_BEFORE_SNAT: i32 = 95;
/// The map from virtual IPs to their chains. It exists only while one of them has endpoints.
const VIRTUAL_IPS: &str = "virtual_ips";
const ADDRESS_KEY: &[Type] = &[Type::Address, Type::Protocol, Type::Port];

pub(crate) fn table_name(main_table: &str) -> String {
    format!("{main_table}_services")
}

/// Whether the service takes every port and protocol of its addresses.
fn is_virtual_ip(service: &ServicePort) -> bool {
    service.port == 0
}

/// The addresses that the node port is limited to, or `None` for all. `host_ip` applies to the ports of Docker's
/// APIs that name no address. Those also answer on 127.0.0.1, which is where the daemon's relays connect to.
pub(crate) fn limited_addresses(
    service: &ServicePort,
    host_ip: Option<IpAddr>,
) -> Option<BTreeSet<IpAddr>> {
    let loopback = IpAddr::from(Ipv4Addr::LOCALHOST);
    if service.loopback {
        return Some([loopback].into());
    }
    let host_ip = host_ip.filter(|_| service.relays_ipv6)?;
    Some([loopback, host_ip].into())
}

/// Whether two services claim the same chain name, address and port, or node port.
pub(crate) fn has_conflicts(services: &[ServicePort]) -> bool {
    let (mut names, mut claims) = (BTreeSet::new(), BTreeSet::new());
    !services.iter().all(|service| {
        let ports = service
            .addresses
            .iter()
            .map(|address| (Some(*address), service.port));
        let mut ports = ports.chain(service.node_port.map(|port| (None, port)));
        names.insert(chain_name(service))
            && ports.all(|port| {
                claims.insert((
                    port,
                    service.protocol,
                    service.clients == NodePortClients::Pods,
                ))
            })
    })
}

/// Whether changing to `endpoints` leaves the shared chains, which depend on [`VIRTUAL_IPS`], unchanged.
pub(crate) fn can_update_incrementally(service: &ServicePort, endpoints: &[SocketAddrV4]) -> bool {
    !is_virtual_ip(service) || service.endpoints.is_empty() == endpoints.is_empty()
}

/// The reply sources of the UDP conntrack entries that a change makes stale: removed endpoints, and the
/// addresses of services that had no endpoints. Such entries would live as long as their clients keep
/// sending. Port 0 means all ports.
pub(crate) fn stale_udp_sources(
    before: &[ServicePort],
    after: &[ServicePort],
) -> BTreeSet<SocketAddrV4> {
    fn active_udp_services(services: &[ServicePort]) -> BTreeMap<String, &ServicePort> {
        let udp = services
            .iter()
            .filter(|entry| entry.protocol == Protocol::Udp || is_virtual_ip(entry));
        udp.filter(|entry| !entry.endpoints.is_empty())
            .map(|entry| (chain_name(entry), entry))
            .collect()
    }
    let (before, after, mut stale) = (
        active_udp_services(before),
        active_udp_services(after),
        BTreeSet::new(),
    );
    for (name, old) in &before {
        let remaining: BTreeSet<_> = after
            .get(name)
            .into_iter()
            .flat_map(|new| &new.endpoints)
            .collect();
        stale.extend(
            old.endpoints
                .iter()
                .filter(|entry| !remaining.contains(entry))
                .copied(),
        );
    }
    for (name, new) in &after {
        if !before.contains_key(name) && !is_virtual_ip(new) {
            stale.extend(
                new.addresses
                    .iter()
                    .map(|address| SocketAddrV4::new(*address, new.port)),
            );
        }
    }
    stale
}

/// Renders no table if there are no services. `pods` is the cluster-wide pod range, `overlay` is the
/// interface to the other nodes, and `nodes` are their addresses.
pub(crate) fn render(
    table: &str,
    services: &[ServicePort],
    pods: Option<Subnet>,
    overlay: Option<&str>,
    nodes: &BTreeSet<Ipv4Addr>,
    host_ip: Option<IpAddr>,
) -> Ruleset {
    if services.is_empty() {
        return Ruleset::default();
    }
    let targets = Targets::new(services);
    let mut sets = targets.sets(nodes, host_ip);
    sets.extend(peer_sets(services, nodes));
    sets.extend(reject_sets(services, host_ip));
    sets.push(address_set("nodes", nodes.clone()));
    let has_virtual_ips = sets.iter().any(|set| set.name == VIRTUAL_IPS);
    let mut chains = base_chains(pods, overlay, has_virtual_ips);
    for (name, target) in &targets.0 {
        if target.service.session_affinity {
            affinity::render(
                name,
                &target.endpoints,
                target.service.affinity_seconds,
                &mut sets,
                &mut chains,
            );
            continue;
        }
        sets.push(target.map(name));
        chains.push(Chain::regular(name, vec![target.rule(name)]));
    }
    Ruleset {
        tables: vec![Table {
            family: Family::Ip,
            name: table.to_owned(),
            sets,
            chains,
        }],
    }
}

/// Services by the name of their chain and map.
struct Targets<'s>(BTreeMap<String, Target<'s>>);

/// A service that has endpoints, which are sorted and deduplicated.
struct Target<'s> {
    service: &'s ServicePort,
    endpoints: Vec<SocketAddrV4>,
}

impl<'s> Targets<'s> {
    /// Names depend only on the service itself, so that changing one does not rename the others.
    fn new(services: &'s [ServicePort]) -> Self {
        let active = services
            .iter()
            .filter(|service| !service.endpoints.is_empty());
        let target = |service: &'s ServicePort| {
            let endpoints: BTreeSet<_> = service.endpoints.iter().copied().collect();
            Target {
                service,
                endpoints: endpoints.into_iter().collect(),
            }
        };
        Self(
            active
                .map(|service| (chain_name(service), target(service)))
                .collect(),
        )
    }

    fn sets(&self, nodes: &BTreeSet<Ipv4Addr>, host_ip: Option<IpAddr>) -> Vec<Set> {
        let mut by_address = BTreeMap::new();
        let mut by_address_for_pods = BTreeMap::new();
        let mut by_port = BTreeMap::new();
        let mut for_pods = BTreeMap::new();
        let mut virtual_ips = BTreeMap::new();
        for (name, Target { service, .. }) in &self.0 {
            let protocol = Value::Protocol(service.protocol);
            let verdict = || Verdict::Goto(name.clone());
            for address in &service.addresses {
                if is_virtual_ip(service) {
                    virtual_ips.insert(vec![Value::Address(IpAddr::V4(*address))], verdict());
                    continue;
                }
                let key = address_key(service, *address);
                if service.clients != NodePortClients::Pods {
                    by_address.insert(key, verdict());
                } else if !nodes.contains(address) {
                    by_address_for_pods.insert(key, verdict());
                }
            }
            match service.node_port {
                Some(port) if service.clients == NodePortClients::Pods => {
                    for_pods.insert(vec![protocol, Value::Port(port)], verdict());
                }
                Some(port) if let Some(addresses) = limited_addresses(service, host_ip) => {
                    for address in addresses.into_iter().filter(IpAddr::is_ipv4) {
                        let protocol = Value::Protocol(service.protocol);
                        let key = vec![Value::Address(address), protocol, Value::Port(port)];
                        by_address.insert(key, verdict());
                    }
                }
                Some(port) => drop(by_port.insert(vec![protocol, Value::Port(port)], verdict())),
                None => {}
            }
        }
        let mut sets = vec![
            verdicts("services", ADDRESS_KEY, by_address),
            verdicts("pod_services", ADDRESS_KEY, by_address_for_pods),
            verdicts("node_ports", &[Type::Protocol, Type::Port], by_port),
            verdicts("pod_ports", &[Type::Protocol, Type::Port], for_pods),
        ];
        if !virtual_ips.is_empty() {
            sets.push(verdicts(VIRTUAL_IPS, &[Type::Address], virtual_ips));
        }
        sets
    }
}

fn address_key(service: &ServicePort, address: Ipv4Addr) -> Vec<Value> {
    vec![
        Value::Address(IpAddr::V4(address)),
        Value::Protocol(service.protocol),
        Value::Port(service.port),
    ]
}

fn verdicts(name: &'static str, key: &[Type], verdicts: BTreeMap<Vec<Value>, Verdict>) -> Set {
    Set {
        name: name.into(),
        key: key.to_vec(),
        to: Some(MapValueType::Verdict),
        elements: Elements::Verdicts(verdicts.into_iter().collect()),
    }
}

/// Where pods get to at the node ports of other nodes, and for which ports that holds: those that this node has
/// bound, so that no service takes over a port that is reserved.
fn peer_sets(services: &[ServicePort], nodes: &BTreeSet<Ipv4Addr>) -> [Set; 2] {
    let (mut by_address, mut ports) = (BTreeMap::new(), BTreeSet::new());
    for service in services {
        if service.clients != NodePortClients::Pods {
            continue;
        }
        let port = service.node_port.map(Value::Port);
        ports.extend(port.map(|port| vec![Value::Protocol(service.protocol), port]));
        for address in service.addresses.iter().filter(|ip| nodes.contains(ip)) {
            let verdict = if service.endpoints.is_empty() {
                Verdict::Drop
            } else {
                Verdict::Goto(chain_name(service))
            };
            by_address.insert(address_key(service, *address), verdict);
        }
    }
    [
        verdicts("peer_services", ADDRESS_KEY, by_address),
        Set::from_keys(
            "peer_ports",
            &[Type::Protocol, Type::Port],
            ports.into_iter().collect(),
        ),
    ]
}

/// The addresses and node ports that are rejected unless a connection was DNATed to an endpoint.
fn reject_sets(services: &[ServicePort], host_ip: Option<IpAddr>) -> [Set; 2] {
    let addresses = services
        .iter()
        .filter(|service| service.clients != NodePortClients::Pods)
        .flat_map(|service| &service.addresses);
    let addresses: BTreeSet<_> = addresses
        .map(|address| vec![Value::Address(IpAddr::V4(*address))])
        .collect();
    // A port bound only on some addresses may belong to another process on the others.
    let without_endpoints = services.iter().filter(|service| {
        service.endpoints.is_empty()
            && limited_addresses(service, host_ip).is_none()
            && service.clients != NodePortClients::Pods
    });
    let without_endpoints: BTreeSet<_> = without_endpoints
        .filter_map(|service| {
            let port = Value::Port(service.node_port?);
            Some(vec![Value::Protocol(service.protocol), port])
        })
        .collect();
    let sorted = |keys: BTreeSet<_>| keys.into_iter().collect();
    [
        Set::from_keys("addresses", &[Type::Address], sorted(addresses)),
        // The node ports of services without endpoints.
        Set::from_keys(
            "unanswered",
            &[Type::Protocol, Type::Port],
            sorted(without_endpoints),
        ),
    ]
}

/// An address or a node port belongs to only one service, so either makes the name unique.
fn chain_name(service: &ServicePort) -> String {
    let ServicePort { protocol, port, .. } = service;
    let is_for_pods = service.clients == NodePortClients::Pods;
    match (service.addresses.first(), service.node_port) {
        (Some(address), _) => {
            let [a, b, c, d] = address.octets();
            let prefix = if is_for_pods { "from_pods" } else { "to" };
            format!("{prefix}_{a}_{b}_{c}_{d}_{protocol}_{port}")
        }
        (None, Some(port)) if is_for_pods => format!("from_pods_{protocol}_{port}"),
        (None, Some(port)) => format!("to_node_{protocol}_{port}"),
        (None, None) => format!("to_none_{protocol}_{port}"),
    }
}

impl Target<'_> {
    fn rule(&self, name: &str) -> Rule {
        let balancing = Balancing::RoundRobin(self.endpoints.len() as u32);
        if is_virtual_ip(self.service) {
            return vec![Statement::DnatBalanceAddress(balancing, name.to_owned())];
        }
        vec![Statement::DnatBalance(
            Family::Ip,
            balancing,
            name.to_owned(),
        )]
    }

    fn map(&self, name: &str) -> Set {
        let mut types = vec![Type::Address];
        if !is_virtual_ip(self.service) {
            types.push(Type::Port);
        }
        let width = types.len();
        let element = |(bucket, endpoint): (u32, &SocketAddrV4)| {
            let target = [
                Value::Address(IpAddr::V4(*endpoint.ip())),
                Value::Port(endpoint.port()),
            ];
            (vec![Value::Number(bucket)], target[..width].to_vec())
        };
        Set {
            name: name.to_owned().into(),
            key: vec![Type::Number],
            to: Some(MapValueType::Data(types)),
            elements: Elements::Data((0..).zip(&self.endpoints).map(element).collect()),
        }
    }
}

fn base_chains(pods: Option<Subnet>, overlay: Option<&str>, has_virtual_ips: bool) -> Vec<Chain> {
    use Field::{Destination, DestinationPort, Source};
    use HookPoint::{Forward, Input, Output, Postrouting, Prerouting};
    use Statement::{
        CtStatusDnat, CtStatusNotDnat, FibDaddrLocal, InSet, InSubnet, Masquerade, NotInSubnet,
        Oifname, Reject, Vmap,
    };
    let dnat_chain = |name, point: HookPoint| {
        let by_address = |map| Vmap(vec![Destination, Field::Protocol, DestinationPort], map);
        let port = || vec![Field::Protocol, DestinationPort];
        let by_port = |map| Vmap(port(), map);
        let from_pods = pods.map(|pods| InSubnet(Source, pods.into()));
        let mut rules = Vec::new();
        if point == Output {
            rules.extend([
                vec![by_address("pod_services")],
                vec![by_address("services")],
                vec![FibDaddrLocal, by_port("pod_ports")],
            ]);
        } else if let Some(from_pods) = from_pods {
            let peer = || InSet(vec![Destination], "nodes".into());
            let cases = [
                (
                    InSet(port(), "peer_ports".into()),
                    by_address("peer_services"),
                ),
                (FibDaddrLocal, by_port("pod_ports")),
                (peer(), by_port("pod_ports")),
                (peer(), by_port("node_ports")),
            ];
            rules.push(vec![from_pods.clone(), by_address("pod_services")]);
            rules.push(vec![by_address("services")]);
            rules.extend(cases.map(|(condition, map)| vec![from_pods.clone(), condition, map]));
        } else {
            rules.push(vec![by_address("services")]);
        }
        rules.push(vec![FibDaddrLocal, by_port("node_ports")]);
        if has_virtual_ips {
            rules.push(vec![Vmap(vec![Destination], VIRTUAL_IPS)]);
        }
        Chain::base(name, HookKind::Nat, point, PRIORITY_BEFORE_DNAT, rules)
    };
    // DNATed packets already have their new destination here, so they do not match.
    let reject_chain =
        |name, point, rule| Chain::base(name, HookKind::Filter, point, 0, vec![rule]);
    let address = || {
        vec![
            InSet(vec![Destination], "addresses".into()),
            Reject(Family::Ip),
        ]
    };
    let port = vec![
        CtStatusNotDnat,
        InSet(vec![Field::Protocol, DestinationPort], "unanswered".into()),
        Reject(Family::Ip),
    ];
    let masquerade = match (pods, overlay) {
        (Some(pods), Some(overlay)) => vec![vec![
            CtStatusDnat,
            Oifname(overlay.to_owned()),
            NotInSubnet(Source, pods.into()),
            Masquerade,
        ]],
        _ => vec![],
    };
    vec![
        dnat_chain("prerouting", Prerouting),
        dnat_chain("output", Output),
        reject_chain("refuse_forwarded", Forward, address()),
        reject_chain("refuse_sent", Output, address()),
        reject_chain("refuse_here", Input, port),
        Chain::base(
            "postrouting",
            HookKind::Nat,
            Postrouting,
            PRIORITY_BEFORE_SNAT,
            masquerade,
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(address: u8, port: u16, endpoints: &[&str]) -> ServicePort {
        ServicePort {
            addresses: vec![Ipv4Addr::new(10, 96, 0, address)],
            port,
            protocol: Protocol::Tcp,
            node_port: None,
            loopback: false,
            relays_ipv6: false,
            endpoints: endpoints.iter().map(|e| e.parse().unwrap()).collect(),
            session_affinity: false,
            affinity_seconds: None,
            clients: Default::default(),
        }
    }

    #[test]
    fn matches_golden_ruleset() {
        let services = [
            service(1, 443, &["192.0.2.1:6443"]),
            ServicePort {
                node_port: Some(30080),
                ..service(7, 80, &["10.1.0.9:8080", "10.1.0.2:80", "10.1.0.9:8080"])
            },
            ServicePort {
                node_port: Some(30081),
                ..service(8, 80, &[])
            },
            ServicePort {
                addresses: vec![],
                node_port: Some(8080),
                loopback: true,
                ..service(9, 80, &["10.1.0.9:8080"])
            },
        ];
        let pods = Subnet::literal([10, 1, 0, 0], 16);
        let nodes = [Ipv4Addr::new(192, 0, 2, 2)].into();
        let text = render(
            "orc_services",
            &services,
            Some(pods),
            Some("orc-overlay"),
            &nodes,
            None,
        )
        .to_string();
        assert_eq!(text, include_str!("../tests/services.golden.nft"));
        assert!(
            render("orc_services", &[], None, None, &nodes, None)
                .tables
                .is_empty()
        );
    }
}
