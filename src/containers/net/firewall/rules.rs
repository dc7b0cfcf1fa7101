//! Renders the nftables ruleset for the local networks and their containers.
//!
//! Rendering is deterministic. Packets are matched with sets and maps, so the per-packet cost does not grow
//! with containers and ports. Invariants, for IPv4 and IPv6:
//!
//! - Only replies and published ports reach a container from outside, whatever routes a host on the LAN adds.
//!   Containers on other networks count as outside.
//! - A published port is reachable only on local addresses (`fib daddr type local`). One on 127.0.0.1 is
//!   reachable only from this host, because packets for 127.0.0.0/8 are dropped on all other interfaces. The
//!   kernel never routes `::1` to any interface, including orc's bridges, so the daemon relays ports on it
//!   ([`crate::ports::relay`]).
//! - The client's address is preserved, except where replies would not come back: for this host via
//!   127.0.0.1, and for a container that reaches its own network through the host (hairpin). Pods are routed,
//!   so only a pod that reaches itself is masqueraded.
//! - Internal and sealed networks have no egress, and reach nothing on the host but their DNS server.
//! - Unless it is allowed to forward, a container cannot spoof source addresses, ARP or neighbour
//!   advertisements, or advertise itself as a router.
//!
//! The IPv6 table exists only if a network has IPv6. All chains have an accept policy, so other tables still
//! apply.

mod anti_spoof;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};

use ipnet::IpNet;
use orc_base::Id;
use orc_base::subnet::Subnet;

use crate::cluster::overlay::{CLIENT_INTERFACE, Overlay};
use crate::firewall::ruleset::{
    Chain, Elements, Family, Field, HookKind, HookPoint, Icmp6, MapValueType, Rule, Ruleset, Set,
    Statement, Table, Type, Value, Verdict,
};
use crate::model::{Endpoint, Network, Protocol, Sandbox};

const LOOPBACK: Subnet = Subnet::literal([127, 0, 0, 0], 8);
/// The port that containers query. The server listens on another one, so that a container can publish host
/// port 53.
pub(crate) const DNS_PORT: u16 = 53;

/// The base chain that drops external packets for 127.0.0.0/8.
const LOOPBACK_GUARD_CHAIN: &str = "wire";
/// The pairs of input and output interface between which all traffic is forwarded.
const ALLOWED_PAIRS_SET: &str = "inside";
/// The subnets whose outbound traffic is masqueraded.
const MASQUERADED_SET: &str = "outgoing";
/// Maps each bridge to the source NAT chain of its network, `stay_BRIDGE`.
const SNAT_VMAP: &str = "staying";

#[derive(Debug, Clone, Copy)]
pub(crate) struct RenderInput<'a> {
    pub(crate) table: &'a str,
    pub(crate) networks: &'a BTreeMap<Id, Network>,
    pub(crate) sandboxes: &'a BTreeMap<Id, Sandbox>,
    /// The port that each network's DNS server listens on, at the bridge's address.
    pub(crate) resolvers: &'a BTreeMap<Id, u16>,
    /// Whether this kernel can filter on bridges.
    pub(crate) bridge_filter: bool,
    pub(crate) overlay: Option<&'a Overlay>,
}

/// Renders no table if there are no networks.
pub(crate) fn render(input: &RenderInput<'_>) -> Ruleset {
    if input.networks.is_empty() {
        return Ruleset::default();
    }
    let mut tables = vec![ip_table(input, &IPV4)];
    if input
        .networks
        .values()
        .any(|network| network.ipv6.is_some())
    {
        tables.push(ip_table(input, &IPV6));
    }
    if input.bridge_filter {
        tables.push(anti_spoof::bridge_table(input));
    }
    Ruleset { tables }
}

/// For kernels without `fib` for IPv6. Published ports then reach the sockets that reserve them, and
/// [`crate::ports::relay`] proxies them.
pub(crate) fn without_ipv6_fib(mut ruleset: Ruleset) -> Ruleset {
    let tables = ruleset
        .tables
        .iter_mut()
        .filter(|table| table.family == Family::Ip6);
    for chain in tables.flat_map(|table| &mut table.chains) {
        chain
            .rules
            .retain(|rule| !rule.contains(&Statement::FibDaddrLocal));
    }
    ruleset
}

/// The parameters that differ between IPv4 and IPv6.
struct IpVersion {
    family: Family,
    address: Type,
    source: Field,
    destination: Field,
    subnet: fn(&Network) -> Option<IpNet>,
    /// The target address of a container's published ports.
    primary: fn(&Sandbox) -> Option<IpAddr>,
}

const IPV4: IpVersion = IpVersion {
    family: Family::Ip,
    address: Type::Address,
    source: Field::Source,
    destination: Field::Destination,
    subnet: |network| Some(network.subnet.into()),
    primary: |sandbox| Some(sandbox.primary()?.address.into()),
};

const IPV6: IpVersion = IpVersion {
    family: Family::Ip6,
    address: Type::Address6,
    source: Field::Source6,
    destination: Field::Destination6,
    subnet: |network| Some(network.ipv6?.subnet.into()),
    primary: |sandbox| Some(sandbox.primary_ipv6()?.ipv6?.address.into()),
};

impl IpVersion {
    fn is_ipv6(&self) -> bool {
        self.family == Family::Ip6
    }

    /// The overlay, if it carries this protocol.
    fn overlay<'a>(&self, input: &RenderInput<'a>) -> Option<&'a Overlay> {
        (input.overlay).filter(|overlay| !self.is_ipv6() || overlay.ipv6.is_some())
    }

    fn loopback(&self) -> IpNet {
        if self.is_ipv6() {
            IpNet::V6(Ipv6Addr::LOCALHOST.into())
        } else {
            LOOPBACK.into()
        }
    }
}

fn ip_table(input: &RenderInput<'_>, version: &IpVersion) -> Table {
    let (mut sets, mut chains) = (Vec::new(), Vec::new());
    sets.extend(network_sets(input, version));
    sets.push(match version.is_ipv6() {
        true => neighbour_discovery_set(),
        false => resolvers_set(input),
    });
    sets.push(snat_dispatch_map(input));
    sets.extend(published_maps(input, version));
    if !version.is_ipv6() {
        chains.push(loopback_guard_chain());
    }
    chains.extend(filter_chains(version));
    chains.extend(nat_chains(input, version));
    chains.extend(
        input
            .networks
            .values()
            .map(|network| snat_chain(network, version)),
    );
    if let Some((network, endpoints)) = pods(input) {
        let addresses = endpoints
            .flat_map(Endpoint::addresses)
            .filter(|(address, _)| address.is_ipv6() == version.is_ipv6());
        let pairs = addresses.map(|(address, _)| vec![Value::Address(address); 2]);
        sets.push(Set::from_keys(
            "hairpin",
            &[version.address; 2],
            pairs.collect(),
        ));
        // A redirect would tell a pod to reach its neighbour directly.
        let rule = vec![
            Statement::IcmpRedirect(version.family),
            Statement::Oifname(network.bridge.clone()),
            Statement::Verdict(Verdict::Drop),
        ];
        chains.push(Chain::base(
            "redirects",
            HookKind::Filter,
            HookPoint::Output,
            0,
            vec![rule],
        ));
    }
    Table {
        family: version.family,
        name: input.table.to_owned(),
        sets,
        chains,
    }
}

/// The pod network and its endpoints.
fn pods<'a>(
    input: &RenderInput<'a>,
) -> Option<(&'a Network, impl Iterator<Item = &'a Endpoint> + use<'a>)> {
    let network = input.networks.values().find(|network| network.has_pods())?;
    let sandboxes = input.sandboxes.values();
    Some((
        network,
        sandboxes.filter_map(move |sandbox| sandbox.endpoint(&network.id)),
    ))
}

fn network_sets(input: &RenderInput<'_>, version: &IpVersion) -> [Set; 5] {
    let networks = || input.networks.values();
    let outgoing = networks().filter(|network| network.masquerade && !network.internal);
    [
        Set::from_keys(
            "bridges",
            &[Type::Interface],
            networks().map(|network| vec![bridge(network)]).collect(),
        ),
        Set::from_keys(
            "internal",
            &[Type::Interface],
            networks()
                .filter(|network| network.internal)
                .map(|network| vec![bridge(network)])
                .collect(),
        ),
        Set::from_keys(
            "no_egress",
            &[Type::Interface],
            networks()
                .filter(|network| network.internal || network.sealed)
                .map(|network| vec![bridge(network)])
                .collect(),
        ),
        Set::from_keys(
            ALLOWED_PAIRS_SET,
            &[Type::Interface, Type::Interface],
            networks()
                .filter(|network| !network.isolated)
                .map(|network| vec![bridge(network), bridge(network)])
                .chain(
                    overlay_interface_pairs(input, version)
                        .into_iter()
                        .flatten(),
                )
                .collect(),
        ),
        Set {
            name: MASQUERADED_SET.into(),
            key: vec![version.address],
            to: None,
            elements: Elements::Subnets(sorted(outgoing.filter_map(version.subnet))),
        },
    ]
}

/// The interface pairs that allow traffic from other nodes into the pod network.
fn overlay_interface_pairs(
    input: &RenderInput<'_>,
    version: &IpVersion,
) -> Option<[Vec<Value>; 2]> {
    let overlay = version.overlay(input)?;
    let mut networks = input.networks.values();
    let network = networks.find(|network| network.subnet == overlay.local_pods)?;
    Some(
        [overlay.interface(), CLIENT_INTERFACE.into()]
            .map(|name| vec![Value::Interface(name), bridge(network)]),
    )
}

fn resolvers_set(input: &RenderInput<'_>) -> Set {
    Set::from_keys(
        "resolvers",
        &[Type::Interface, Type::Address, Type::Protocol, Type::Port],
        resolvers(input)
            .map(|(network, protocol, port)| {
                vec![
                    bridge(network),
                    Value::Address(network.gateway.into()),
                    Value::Protocol(protocol),
                    Value::Port(port),
                ]
            })
            .collect(),
    )
}

/// The ICMPv6 types that neighbour discovery needs.
pub(crate) fn neighbour_discovery_set() -> Set {
    let messages = [Icmp6::NeighbourSolicitation, Icmp6::NeighbourAdvertisement];
    Set::from_keys(
        "neighbours",
        &[Type::Icmp6],
        messages.map(|message| vec![Value::Icmp6(message)]).into(),
    )
}

fn snat_dispatch_map(input: &RenderInput<'_>) -> Set {
    let networks = input.networks.values();
    Set {
        name: SNAT_VMAP.into(),
        key: vec![Type::Interface],
        to: Some(MapValueType::Verdict),
        elements: Elements::Verdicts(
            networks
                .map(|network| {
                    (
                        vec![bridge(network)],
                        Verdict::Jump(snat_chain_name(network)),
                    )
                })
                .collect(),
        ),
    }
}

fn bridge(network: &Network) -> Value {
    Value::Interface(network.bridge.clone())
}

fn resolvers<'a>(input: &RenderInput<'a>) -> impl Iterator<Item = (&'a Network, Protocol, u16)> {
    let (networks, resolvers) = (input.networks, input.resolvers);
    networks.values().flat_map(move |network| {
        let port = resolvers.get(&network.id).copied();
        [Protocol::Udp, Protocol::Tcp]
            .into_iter()
            .filter_map(move |protocol| Some((network, protocol, port?)))
    })
}

/// Keys cannot contain wildcards, so there are two maps: ports on one address, and ports on all addresses.
fn published_maps(input: &RenderInput<'_>, version: &IpVersion) -> [Set; 2] {
    let mut exact = BTreeMap::new();
    let mut any = BTreeMap::new();
    for (network, protocol, port) in resolvers(input).filter(|_| !version.is_ipv6()) {
        let gateway = IpAddr::V4(network.gateway);
        exact.insert((gateway, protocol, DNS_PORT), (gateway, port));
    }
    for sandbox in input.sandboxes.values() {
        let Some(primary) = (version.primary)(sandbox) else {
            continue;
        };
        let ports = sandbox.ports.iter();
        for port in ports.filter(|port| port.host_ip.is_ipv6() == version.is_ipv6()) {
            let to = (primary, port.container_port);
            if port.host_ip.is_unspecified() {
                any.insert((port.protocol, port.host_port), to);
            } else {
                exact
                    .entry((port.host_ip, port.protocol, port.host_port))
                    .or_insert(to);
            }
        }
    }
    let to = |(address, port): (IpAddr, u16)| vec![Value::Address(address), Value::Port(port)];
    let map = |name: &'static str, key: &[Type], elements| Set {
        name: name.into(),
        key: key.to_vec(),
        to: Some(MapValueType::Data(vec![version.address, Type::Port])),
        elements: Elements::Data(elements),
    };
    [
        map(
            "published",
            &[version.address, Type::Protocol, Type::Port],
            exact
                .into_iter()
                .map(|((address, protocol, port), target)| {
                    let key = vec![
                        Value::Address(address),
                        Value::Protocol(protocol),
                        Value::Port(port),
                    ];
                    (key, to(target))
                })
                .collect(),
        ),
        map(
            "published_any",
            &[Type::Protocol, Type::Port],
            any.into_iter()
                .map(|((protocol, port), target)| {
                    let key = vec![Value::Protocol(protocol), Value::Port(port)];
                    (key, to(target))
                })
                .collect(),
        ),
    ]
}

/// Drops external packets for 127.0.0.0/8. Runs before conntrack, which would classify them as replies.
fn loopback_guard_chain() -> Chain {
    use Statement::{IifnameNot, InSubnet};
    let to_loopback = InSubnet(Field::Destination, LOOPBACK.into());
    Chain::base(
        LOOPBACK_GUARD_CHAIN,
        HookKind::Filter,
        HookPoint::Prerouting,
        -300,
        vec![vec![
            IifnameNot("lo"),
            to_loopback,
            Statement::Verdict(Verdict::Drop),
        ]],
    )
}

fn filter_chains(version: &IpVersion) -> [Chain; 3] {
    use Field::{InInterface, OutInterface};
    use Statement::{CtStatusDnat, Established, InSet};
    let accept = || Statement::Verdict(Verdict::Accept);
    let drop = || Statement::Verdict(Verdict::Drop);
    [
        Chain::base(
            "forward",
            HookKind::Filter,
            HookPoint::Forward,
            0,
            vec![
                vec![Established, accept()],
                vec![
                    InSet(vec![InInterface, OutInterface], ALLOWED_PAIRS_SET.into()),
                    accept(),
                ],
                vec![InSet(vec![InInterface], "no_egress".into()), drop()],
                vec![InSet(vec![OutInterface], "internal".into()), drop()],
                vec![
                    InSet(vec![OutInterface], "bridges".into()),
                    CtStatusDnat,
                    accept(),
                ],
                vec![InSet(vec![OutInterface], "bridges".into()), drop()],
            ],
        ),
        Chain::base(
            "input",
            HookKind::Filter,
            HookPoint::Input,
            0,
            vec![vec![
                InSet(vec![InInterface], "no_egress".into()),
                Statement::Verdict(Verdict::Goto("from_internal".into())),
            ]],
        ),
        Chain::regular(
            "from_internal",
            vec![
                vec![Established, accept()],
                internal_host_access_rule(version),
                // An intercepted call to a neighbour: the proxy listens on an ephemeral TCP port.
                vec![
                    CtStatusDnat,
                    Statement::DportRange(6, 32768, u16::MAX),
                    accept(),
                ],
                vec![drop()],
            ],
        ),
    ]
}

/// The only host services that a container on an internal network may use.
fn internal_host_access_rule(version: &IpVersion) -> Rule {
    use Field::{Destination, DestinationPort, Icmp6Type, InInterface};
    use Statement::{InSet, L4protoIcmp6};
    let accept = Statement::Verdict(Verdict::Accept);
    match version.is_ipv6() {
        true => vec![
            L4protoIcmp6,
            InSet(vec![Icmp6Type], "neighbours".into()),
            accept,
        ],
        false => vec![
            InSet(
                vec![InInterface, Destination, Field::Protocol, DestinationPort],
                "resolvers".into(),
            ),
            accept,
        ],
    }
}

fn nat_chains(input: &RenderInput<'_>, version: &IpVersion) -> [Chain; 4] {
    use Field::{DestinationPort, OutInterface};
    use Statement::{DnatMap, FibDaddrLocal, InSet, InSubnet, Masquerade, Oifname, Vmap};
    let local = || {
        vec![
            FibDaddrLocal,
            Statement::Verdict(Verdict::Goto("to_published".into())),
        ]
    };
    // Traffic to `::1` cannot be DNATed, because the kernel drops the replies.
    let to_loopback = vec![
        InSubnet(version.destination, version.loopback()),
        Statement::Verdict(Verdict::Accept),
    ];
    let to_nodes = version.overlay(input);
    let output_rules = match version.is_ipv6() {
        true => vec![to_loopback, local()],
        false => vec![local()],
    };
    [
        Chain::base(
            "prerouting",
            HookKind::Nat,
            HookPoint::Prerouting,
            -100,
            vec![local()],
        ),
        Chain::base(
            "output",
            HookKind::Nat,
            HookPoint::Output,
            -100,
            output_rules,
        ),
        Chain::regular(
            "to_published",
            vec![
                vec![DnatMap(
                    version.family,
                    vec![version.destination, Field::Protocol, DestinationPort],
                    "published",
                )],
                vec![DnatMap(
                    version.family,
                    vec![Field::Protocol, DestinationPort],
                    "published_any",
                )],
            ],
        ),
        Chain::base(
            "postrouting",
            HookKind::Nat,
            HookPoint::Postrouting,
            100,
            [
                Some(vec![Vmap(vec![OutInterface], SNAT_VMAP)]),
                // Traffic between nodes keeps the containers' own addresses.
                to_nodes.map(|overlay| {
                    vec![
                        Oifname(overlay.interface()),
                        Statement::Verdict(Verdict::Accept),
                    ]
                }),
                // The DNS server identifies host-network pods by the bridge's address.
                to_nodes.map(|_| {
                    vec![
                        Oifname("lo".to_owned()),
                        Statement::Verdict(Verdict::Accept),
                    ]
                }),
                Some(vec![
                    InSet(vec![version.source], MASQUERADED_SET.into()),
                    Masquerade,
                ]),
            ]
            .into_iter()
            .flatten()
            .collect(),
        ),
    ]
}

/// The source NAT rules for packets that are routed into a network's bridge.
fn snat_chain(network: &Network, version: &IpVersion) -> Chain {
    use Statement::{CtStatusDnat, InSubnet, Masquerade};
    let mut rules = Vec::new();
    if !version.is_ipv6() {
        rules.push(vec![
            InSubnet(version.source, version.loopback()),
            Masquerade,
        ]);
    }
    if let Some(subnet) = (version.subnet)(network) {
        let from_subnet = InSubnet(version.source, subnet);
        let bypasses_nat = if network.has_pods() {
            Statement::InSet(vec![version.source, version.destination], "hairpin".into())
        } else {
            from_subnet.clone()
        };
        rules.push(vec![bypasses_nat, CtStatusDnat, Masquerade]);
        rules.push(vec![from_subnet, Statement::Verdict(Verdict::Accept)]);
    }
    Chain::regular(&snat_chain_name(network), rules)
}

fn snat_chain_name(network: &Network) -> String {
    format!("stay_{}", network.bridge)
}

fn sorted<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    items.collect::<BTreeSet<_>>().into_iter().collect()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::addressing::address::Mac;
    use crate::model::{Endpoint, IpamConfig, Ipv6Endpoint, PublishedPort};

    fn id(digit: char) -> Id {
        digit.to_string().repeat(64).parse().unwrap()
    }

    fn network(digit: char, name: &str, third_octet: u8, internal: bool) -> Network {
        Network {
            id: id(digit),
            name: name.parse().unwrap(),
            internal,
            subnet: Subnet::literal([10, 0, third_octet, 0], 24),
            ip_range: None,
            gateway: Ipv4Addr::new(10, 0, third_octet, 1),
            mtu: 1500,
            bridge: format!("orc-{name}"),
            underlay: None,
            sealed: false,
            masquerade: true,
            ipv6: None,
            reserved: vec![],
            isolated: false,
            host_ip: None,
        }
    }

    /// Adds the subnet `fd00:<third>::/64`.
    fn with_ipv6(mut network: Network, third: u16) -> Network {
        let base = Ipv6Addr::new(0xfd00, third, 0, 0, 0, 0, 0, 0);
        network.ipv6 = Some(IpamConfig {
            subnet: Subnet::containing(base, 64).unwrap(),
            ip_range: None,
            gateway: Ipv6Addr::new(0xfd00, third, 0, 0, 0, 0, 0, 1),
        });
        network
    }

    fn sandbox(digit: char, networks: &[&Network], host: u8, ports: Vec<PublishedPort>) -> Sandbox {
        let endpoint = |network: &&Network| {
            let [a, b, c, _] = network.gateway.octets();
            let address = Ipv4Addr::new(a, b, c, host);
            Endpoint {
                network: network.id.clone(),
                interface: "eth0".into(),
                veth: format!("veth{digit}{c}"),
                underlay: None,
                address,
                prefix: 24,
                gateway: (!network.internal).then_some(network.gateway),
                resolver: network.gateway,
                mac: Mac::from_address(address),
                names: vec![],
                ipv6: network.ipv6.map(|plan| Ipv6Endpoint {
                    address: Ipv6Addr::from_bits(
                        plan.subnet.address().to_bits() | u128::from(host),
                    ),
                    prefix: 64,
                    gateway: (!network.internal).then_some(plan.gateway),
                }),
                link_local: vec![],
                links: vec![],
            }
        };
        Sandbox {
            container: id(digit),
            name: "c".parse().unwrap(),
            namespace: "/x".into(),
            endpoints: networks.iter().map(endpoint).collect(),
            ports,
            dns: vec![],
            forwards: false,
            relayed: vec![],
        }
    }

    fn render_text(networks: Vec<Network>, sandboxes: Vec<Sandbox>) -> String {
        let resolvers = networks
            .iter()
            .map(|network| (network.id.clone(), 26053))
            .collect();
        let networks = networks
            .into_iter()
            .map(|network| (network.id.clone(), network))
            .collect();
        let sandboxes = sandboxes
            .into_iter()
            .map(|sandbox| (sandbox.container.clone(), sandbox))
            .collect();
        let input = RenderInput {
            table: "orc",
            networks: &networks,
            sandboxes: &sandboxes,
            resolvers: &resolvers,
            bridge_filter: true,
            overlay: None,
        };
        render(&input).to_string()
    }

    #[test]
    fn no_networks_render_no_rules() {
        assert_eq!(render_text(vec![], vec![]), "");
    }

    /// The golden file was checked against the output of `nft list ruleset`. Any change to it changes network
    /// isolation.
    #[test]
    fn two_networks_and_two_containers() {
        let front = network('a', "front", 0, false);
        let inner = network('b', "inner", 1, true);
        let port = |host_ip: [u8; 4], host_port, protocol| PublishedPort {
            host_ip: IpAddr::from(host_ip),
            host_port,
            container_port: 80,
            protocol,
        };
        let ports = vec![
            port([0; 4], 5000, Protocol::Tcp),
            port([127, 0, 0, 1], 5001, Protocol::Udp),
        ];
        let web = sandbox('c', &[&inner, &front], 2, ports);
        // Its only network is internal, so its port is not published.
        let vault = sandbox('d', &[&inner], 3, vec![port([0; 4], 6000, Protocol::Tcp)]);
        let mut router = sandbox('e', &[&front], 4, vec![]);
        router.forwards = true;
        let expected = include_str!("../tests/rules.golden.nft");
        let actual = render_text(vec![front, inner], vec![web, vault, router]);
        assert!(
            actual == expected,
            "ruleset differs from the golden file:\n{actual}"
        );
    }

    #[test]
    fn networks_with_ipv6() {
        let front = with_ipv6(network('a', "front", 0, false), 1);
        let inner = with_ipv6(network('b', "inner", 1, true), 2);
        let four = network('9', "four", 2, false);
        let port = |host_ip: &str, host_port| PublishedPort {
            host_ip: host_ip.parse().unwrap(),
            host_port,
            container_port: 80,
            protocol: Protocol::Tcp,
        };
        let ports = vec![
            port("0.0.0.0", 5000),
            port("::", 5000),
            port("fd00::7", 5001),
        ];
        let mut web = sandbox('c', &[&four, &front], 2, ports);
        web.endpoints[1].link_local = vec!["fe80::7".parse().unwrap()];
        // Its only network is internal, so its port is not published.
        let vault = sandbox('d', &[&inner], 3, vec![port("::", 6000)]);
        let mut router = sandbox('e', &[&front], 4, vec![]);
        router.forwards = true;
        let expected = include_str!("../tests/rules6.golden.nft");
        let actual = render_text(vec![front, inner, four], vec![web, vault, router]);
        assert!(
            actual == expected,
            "ruleset differs from the golden file:\n{actual}"
        );
    }

    #[test]
    fn isolated_network_blocks_inter_container_traffic() {
        let mut front = network('a', "front", 0, false);
        let same_bridge = "\"orc-front\" . \"orc-front\"";
        assert!(render_text(vec![front.clone()], vec![]).contains(same_bridge));
        front.isolated = true;
        assert!(!render_text(vec![front], vec![]).contains(same_bridge));
    }

    #[test]
    fn rules_do_not_grow_with_containers() {
        let front = network('a', "front", 0, false);
        let rules = |count: u8| {
            let sandboxes = (0..count)
                .map(|number| {
                    let mut sandbox = sandbox('c', &[&front], number + 2, vec![]);
                    sandbox.container = Id::random();
                    sandbox
                })
                .collect();
            let text = render_text(vec![front.clone()], sandboxes);
            text.split("chain wire").skip(1).collect::<String>()
        };
        let without_elements = |text: String| -> Vec<String> {
            text.lines()
                .filter(|line| !line.contains("veth"))
                .map(str::to_owned)
                .collect()
        };
        assert_eq!(without_elements(rules(1)), without_elements(rules(100)));
    }

    #[test]
    fn masquerade_can_be_disabled() {
        let mut front = network('a', "front", 0, false);
        let masqueraded = "elements = { 10.0.0.0/24 }";
        assert!(render_text(vec![front.clone()], vec![]).contains(masqueraded));
        front.masquerade = false;
        assert!(!render_text(vec![front], vec![]).contains(masqueraded));
    }
}
