//! Services: addresses and ports that stand for whichever containers answer now.
//!
//! Pure: same services, same rules. They are a table of their own, so that endpoints come and go without
//! the rules of networks being touched. What holds:
//!
//! - A packet costs one look into a map, however many services and endpoints there are.
//! - New connections go to the endpoints in turn. A client of a service that remembers its clients
//!   meets the same endpoint from every node and after every change, as long as that endpoint is
//!   there: it is chosen by its address (rendezvous hashing), and nothing has to be remembered.
//! - The address of a service answers on the ports of the service and refuses all others. One without
//!   endpoints is refused at once, not left to wait.
//! - Pods keep their address. Their own node serves the node ports of all nodes for them, so that policies see both
//!   ends. Another client appears as its node when the endpoint is elsewhere, unless it takes the client tunnel.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

use orc_base::subnet::Subnet;
use orc_host::cluster::{Clients, ServicePort};

use crate::cluster::segments::addresses;
use crate::firewall::ruleset::{
    By, Chain, Elements, Family, Field, HookKind, HookPoint, MapTo, Rule, Ruleset, Set, Statement,
    Table, Type, Value, Verdict,
};
use crate::model::Protocol;

/// Places that clients of a service that remembers them are spread over.
const PLACES: u32 = 128;
/// Makes the place of a client the same on every node.
const SEED: u32 = 0x6f72_6331;
/// Before the ports that containers publish.
const BEFORE_PUBLISHED: i32 = -105;
/// Before networks decide about the source.
const BEFORE_NETWORKS: i32 = 95;
/// The map from virtual IPs to their chains. It exists only while one of them has endpoints.
const VIRTUAL_IPS: &str = "virtual_ips";

/// What the table of services is called beside the one of networks.
pub(crate) fn table(networks: &str) -> String {
    format!("{networks}_services")
}

/// Whether the service takes every port and protocol of its addresses.
fn is_virtual_ip(service: &ServicePort) -> bool {
    service.port == 0
}

/// Whether two of them claim the same chain, port of an address, or node port.
pub(crate) fn has_conflicts(services: &[ServicePort]) -> bool {
    let (mut names, mut claims) = (BTreeSet::new(), BTreeSet::new());
    !services.iter().all(|service| {
        let ports = service
            .addresses
            .iter()
            .map(|address| (Some(*address), service.port));
        let mut ports = ports.chain(service.node_port.map(|port| (None, port)));
        names.insert(name(service))
            && ports.all(|port| {
                claims.insert((port, service.protocol, service.clients == Clients::Pods))
            })
    })
}

/// Whether these endpoints leave the shared chains as they are, which depend on [`VIRTUAL_IPS`].
pub(crate) fn can_change_alone(service: &ServicePort, endpoints: &[SocketAddrV4]) -> bool {
    !is_virtual_ip(service) || service.endpoints.is_empty() == endpoints.is_empty()
}

/// The reply sources of the UDP flows that a change outdates: endpoints that a service has lost, and the addresses
/// of a service that had none. Such flows would last as long as their clients send. Port 0 stands for all ports.
pub(crate) fn stale_for_udp(
    before: &[ServicePort],
    after: &[ServicePort],
) -> BTreeSet<SocketAddrV4> {
    fn served(all: &[ServicePort]) -> BTreeMap<String, &ServicePort> {
        let udp = all
            .iter()
            .filter(|one| one.protocol == Protocol::Udp || is_virtual_ip(one));
        udp.filter(|one| !one.endpoints.is_empty())
            .map(|one| (name(one), one))
            .collect()
    }
    let (before, after, mut stale) = (served(before), served(after), BTreeSet::new());
    for (name, old) in &before {
        let kept: BTreeSet<_> = after
            .get(name)
            .into_iter()
            .flat_map(|new| &new.endpoints)
            .collect();
        stale.extend(
            old.endpoints
                .iter()
                .filter(|one| !kept.contains(one))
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

/// The rules of all services; no table at all when there is none. `pods` are the addresses that are
/// the same everywhere, `overlay` is the interface to other nodes, and `nodes` are their addresses.
pub(crate) fn render(
    table: &str,
    services: &[ServicePort],
    pods: Option<Subnet>,
    overlay: Option<&str>,
    nodes: &BTreeSet<Ipv4Addr>,
) -> Ruleset {
    if services.is_empty() {
        return Ruleset::default();
    }
    let targets = Targets::of(services);
    let mut sets = targets.sets();
    sets.extend(refused(services));
    sets.push(addresses("nodes", nodes.clone()));
    let has_virtual_ips = sets.iter().any(|set| set.name == VIRTUAL_IPS);
    let mut chains = base_chains(pods, overlay, has_virtual_ips);
    for (name, target) in &targets.0 {
        sets.push(target.map(name));
        chains.push(Chain::plain(name, vec![target.rule(name)]));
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

/// A service that is led somewhere, with its endpoints in order and once each.
struct Target<'s> {
    service: &'s ServicePort,
    endpoints: Vec<SocketAddrV4>,
}

impl<'s> Targets<'s> {
    /// Named by what is unique about a service, so that a change of one leaves the names of others.
    fn of(services: &'s [ServicePort]) -> Self {
        let named = services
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
            named
                .map(|service| (name(service), target(service)))
                .collect(),
        )
    }

    fn sets(&self) -> Vec<Set> {
        let mut by_address = BTreeMap::new();
        let mut by_port = BTreeMap::new();
        let mut for_pods = BTreeMap::new();
        let mut virtual_ips = BTreeMap::new();
        for (name, Target { service, .. }) in &self.0 {
            let protocol = Value::Protocol(service.protocol);
            let to = || Verdict::Goto(name.clone());
            for address in &service.addresses {
                if is_virtual_ip(service) {
                    virtual_ips.insert(vec![Value::Address(IpAddr::V4(*address))], to());
                    continue;
                }
                let key = vec![
                    Value::Address(IpAddr::V4(*address)),
                    protocol.clone(),
                    Value::Port(service.port),
                ];
                by_address.insert(key, to());
            }
            match service.node_port {
                Some(port) if service.loopback => {
                    let here = Value::Address(Ipv4Addr::LOCALHOST.into());
                    by_address.insert(vec![here, protocol, Value::Port(port)], to());
                }
                Some(port) if service.clients == Clients::Pods => {
                    for_pods.insert(vec![protocol, Value::Port(port)], to());
                }
                Some(port) => drop(by_port.insert(vec![protocol, Value::Port(port)], to())),
                None => {}
            }
        }
        let chosen = |name: &'static str, key: &[Type], chosen: BTreeMap<_, _>| Set {
            name: name.into(),
            key: key.to_vec(),
            to: Some(MapTo::Verdict),
            elements: Elements::Verdicts(chosen.into_iter().collect()),
        };
        let mut sets = vec![
            chosen(
                "services",
                &[Type::Address, Type::Protocol, Type::Port],
                by_address,
            ),
            chosen("node_ports", &[Type::Protocol, Type::Port], by_port),
            chosen("pod_ports", &[Type::Protocol, Type::Port], for_pods),
        ];
        if !virtual_ips.is_empty() {
            sets.push(chosen(VIRTUAL_IPS, &[Type::Address], virtual_ips));
        }
        sets
    }
}

/// What is answered by a refusal unless it was led somewhere.
fn refused(services: &[ServicePort]) -> [Set; 2] {
    let addresses = services.iter().flat_map(|service| &service.addresses);
    let addresses: BTreeSet<_> = addresses
        .map(|address| vec![Value::Address(IpAddr::V4(*address))])
        .collect();
    // What is held on 127.0.0.1 alone is somebody else's on other addresses.
    let unanswered = services.iter().filter(|service| {
        service.endpoints.is_empty() && !service.loopback && service.clients != Clients::Pods
    });
    let unanswered: BTreeSet<_> = unanswered
        .filter_map(|service| {
            let port = Value::Port(service.node_port?);
            Some(vec![Value::Protocol(service.protocol), port])
        })
        .collect();
    let sorted = |keys: BTreeSet<_>| keys.into_iter().collect();
    [
        Set::keys("addresses", &[Type::Address], sorted(addresses)),
        Set::keys(
            "unanswered",
            &[Type::Protocol, Type::Port],
            sorted(unanswered),
        ),
    ]
}

/// An address or a node port belongs to one service, so either names it.
fn name(service: &ServicePort) -> String {
    let ServicePort { protocol, port, .. } = service;
    match (service.addresses.first(), service.node_port) {
        (Some(address), _) => {
            let [a, b, c, d] = address.octets();
            format!("to_{a}_{b}_{c}_{d}_{protocol}_{port}")
        }
        (None, Some(port)) if service.clients == Clients::Pods => {
            format!("from_pods_{protocol}_{port}")
        }
        (None, Some(port)) => format!("to_node_{protocol}_{port}"),
        (None, None) => format!("to_none_{protocol}_{port}"),
    }
}

impl Target<'_> {
    fn by(&self) -> By {
        match self.service.remembers_clients {
            true => By::Client {
                places: PLACES,
                seed: SEED,
            },
            false => By::Turn(self.endpoints.len() as u32),
        }
    }

    fn rule(&self, name: &str) -> Rule {
        if is_virtual_ip(self.service) {
            return vec![Statement::SpreadAddress(self.by(), name.to_owned())];
        }
        vec![Statement::Spread(Family::Ip, self.by(), name.to_owned())]
    }

    fn map(&self, name: &str) -> Set {
        let endpoint = |place: u32| match self.by() {
            By::Turn(_) => self.endpoints[place as usize],
            By::Client { .. } => highest(&self.endpoints, place),
        };
        let mut types = vec![Type::Address];
        if !is_virtual_ip(self.service) {
            types.push(Type::Port);
        }
        let width = types.len();
        let element = |place: u32| {
            let endpoint = endpoint(place);
            let to = [
                Value::Address(IpAddr::V4(*endpoint.ip())),
                Value::Port(endpoint.port()),
            ];
            (vec![Value::Number(place)], to[..width].to_vec())
        };
        Set {
            name: name.to_owned().into(),
            key: vec![Type::Number],
            to: Some(MapTo::Data(types)),
            elements: Elements::Data((0..self.by().places()).map(element).collect()),
        }
    }
}

/// The endpoint that has a place: each endpoint bids, so that one that goes leaves all others theirs.
fn highest(endpoints: &[SocketAddrV4], place: u32) -> SocketAddrV4 {
    let bid = |endpoint: &&SocketAddrV4| {
        let number = u64::from(endpoint.ip().to_bits()) << 16 | u64::from(endpoint.port());
        mixed(number ^ mixed(u64::from(place) + 1))
    };
    *endpoints
        .iter()
        .max_by_key(bid)
        .expect("a target has endpoints")
}

/// The finalizer of `SplitMix64`: every bit depends on every bit.
fn mixed(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

fn base_chains(pods: Option<Subnet>, overlay: Option<&str>, has_virtual_ips: bool) -> Vec<Chain> {
    use Field::{Destination, DestinationPort, Source};
    use HookPoint::{Forward, Input, Output, Postrouting, Prerouting};
    use Statement::{
        Choose, In, LocalDestination, Masquerade, NotWithin, OutBy, Redirected, Reject,
        Unredirected, Within,
    };
    let lead = |name, point: HookPoint| {
        let key = vec![Destination, Field::Protocol, DestinationPort];
        let to_service = Choose(key, "services");
        let by_port = |map| Choose(vec![Field::Protocol, DestinationPort], map);
        let mut rules = vec![vec![to_service]];
        if let Some(pods) = pods.filter(|_| point == Prerouting) {
            let peer = || In(vec![Destination], "nodes".into());
            let cases = [
                (LocalDestination, "pod_ports"),
                (peer(), "pod_ports"),
                (peer(), "node_ports"),
            ];
            rules.extend(
                cases.map(|(node, map)| vec![Within(Source, pods.into()), node, by_port(map)]),
            );
        }
        rules.push(vec![LocalDestination, by_port("node_ports")]);
        if has_virtual_ips {
            rules.push(vec![Choose(vec![Destination], VIRTUAL_IPS)]);
        }
        Chain::base(name, HookKind::Nat, point, BEFORE_PUBLISHED, rules)
    };
    // What was led somewhere has another destination by now.
    let refuse = |name, point, rule| Chain::base(name, HookKind::Filter, point, 0, vec![rule]);
    let address = || {
        vec![
            In(vec![Destination], "addresses".into()),
            Reject(Family::Ip),
        ]
    };
    let port = vec![
        Unredirected,
        In(vec![Field::Protocol, DestinationPort], "unanswered".into()),
        Reject(Family::Ip),
    ];
    let as_node = match (pods, overlay) {
        (Some(pods), Some(overlay)) => vec![vec![
            Redirected,
            OutBy(overlay.to_owned()),
            NotWithin(Source, pods.into()),
            Masquerade,
        ]],
        _ => vec![],
    };
    vec![
        lead("prerouting", Prerouting),
        lead("output", Output),
        refuse("refuse_forwarded", Forward, address()),
        refuse("refuse_sent", Output, address()),
        refuse("refuse_here", Input, port),
        Chain::base(
            "postrouting",
            HookKind::Nat,
            Postrouting,
            BEFORE_NETWORKS,
            as_node,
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
            endpoints: endpoints.iter().map(|e| e.parse().unwrap()).collect(),
            remembers_clients: false,
            clients: Default::default(),
        }
    }

    #[test]
    fn reads_as_one_table() {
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
        )
        .to_string();
        assert_eq!(text, include_str!("../tests/services.golden.nft"));
        assert!(
            render("orc_services", &[], None, None, &nodes)
                .tables
                .is_empty()
        );
    }

    #[test]
    fn a_client_keeps_its_endpoint_when_others_go() {
        let all: Vec<String> = (1..=8).map(|n| format!("10.1.0.{n}:80")).collect();
        let all: Vec<&str> = all.iter().map(String::as_str).collect();
        let led = |endpoints: &[&str]| -> Vec<SocketAddrV4> {
            let endpoints = service(1, 80, endpoints).endpoints;
            (0..PLACES)
                .map(|place| highest(&endpoints, place))
                .collect()
        };
        let (before, after) = (led(&all), led(&all[1..]));
        let gone = before.iter().filter(|e| e.ip().octets()[3] == 1).count();
        assert!((4..40).contains(&gone), "{gone} of {PLACES}");
        for (before, after) in before.iter().zip(&after) {
            assert!(before == after || before.ip().octets()[3] == 1);
        }
    }
}
