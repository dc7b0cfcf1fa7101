//! From Nodes, Services and EndpointSlices to the network of one node. Pure.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use k8s_openapi::api::core::v1::{Node, Service, ServicePort as Port};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use orc_base::subnet::{Subnet, split_cidr};
use orc_host::cluster::{
    CLIENT_ADDRESS, Clients, ClusterNetwork, DualStack, HostName, Ipv6Prefix, Member, NameTarget,
    PortName, ServiceName, ServicePort,
};
use orc_host::network::Protocol;
use orc_kube::node_keys::{ADDRESS, ENCRYPTED, WIREGUARD_KEY};

use crate::cache::Cache;
use crate::network::overlays::{Overlays, stable_address, virtual_port};
use crate::network::policy::policies;
use crate::network::slices::{Family, is_ready, listed, tiers};
use crate::object::Facts;
use orc_swarm::keys::{ALIASES, LOOPBACK, SERVICE};

/// What the tasks of one of Docker Swarm's services are called within it.
const TASKS: &str = "tasks";

/// For whom a network is made.
#[derive(Debug, Clone)]
pub struct NodeAddressing {
    /// The name of the node.
    pub node: String,
    /// The addresses of the pods of all nodes.
    pub pods: Subnet,
    /// The UDP port of the overlay, if it is not the default.
    pub data_port: Option<u16>,
    /// Whether the overlay is known to be encrypted. The Nodes can turn that on, but never off.
    pub encrypted: bool,
    /// The prefix of a dual-stack cluster.
    pub ipv6: Option<Ipv6Prefix>,
    /// What all names of the cluster end in.
    pub domain: String,
}

/// What one service adds to a node's network.
#[derive(Default)]
pub(super) struct Part {
    /// For IPv4 and for IPv6.
    pub(super) families: [Records; 2],
    pub(super) overlays: Overlays,
}

/// Ports and names of one address family.
#[derive(Default, PartialEq)]
pub(super) struct Records {
    pub(super) ports: Vec<ServicePort>,
    pub(super) names: Vec<ServiceName>,
}

/// A node's network without any [`Part`], and the other nodes' containers. `None` until the node has addresses.
pub(super) fn without_services(
    cache: &Cache,
    place: &NodeAddressing,
) -> Option<(ClusterNetwork, Overlays)> {
    let own = member(cache.nodes.get("", &place.node)?)?;
    let (mut peers, mut overlays) = (Vec::new(), Overlays::default());
    for node in cache.nodes.all().filter(|node| node.name() != place.node) {
        if let Some(peer) = member(node) {
            overlays.add_containers(node, peer.pods);
            peers.push(peer);
        }
    }
    let network = ClusterNetwork {
        pods: place.pods,
        own,
        peers,
        data_port: place.data_port,
        encrypted: place.encrypted
            || cache
                .nodes
                .all()
                .any(|node| node.annotations().contains_key(ENCRYPTED)),
        services: Vec::new(),
        domain: place.domain.clone(),
        names: Vec::new(),
        segments: Vec::new(),
        policies: policies(cache),
        ipv6: place.ipv6.map(|prefix| DualStack {
            prefix,
            services: Vec::new(),
            names: Vec::new(),
        }),
    };
    Some((network, overlays))
}

/// `address` is the node's.
pub(super) fn part(
    service: &Service,
    slices: &[&EndpointSlice],
    place: &NodeAddressing,
    address: Ipv4Addr,
) -> Part {
    let records = |family| Records {
        ports: ports(service, slices, family, &place.node, address),
        names: name(service, slices, family).into_iter().collect(),
    };
    let mut part = Part::default();
    let [ipv4, ipv6] = &mut part.families;
    if let Some(family) = place
        .ipv6
        .map(Family::Ipv6)
        .filter(|family| family.is_of(service))
    {
        *ipv6 = records(family);
        if !Family::Ipv4.is_of(service) {
            return part;
        }
    }
    *ipv4 = records(Family::Ipv4);
    ipv4.ports.extend(virtual_port(service, slices));
    let aliases = ipv4.names.first().map(|name| also_called(service, name));
    ipv4.names.extend(aliases.unwrap_or_default());
    if let Some(address) = stable_address(service) {
        for name in &mut ipv4.names {
            name.target = NameTarget::Addresses(vec![address]);
        }
    }
    part.overlays.add(service, slices);
    part
}

pub(super) fn member(node: &Node) -> Option<Member> {
    let address: SocketAddr = node.annotations().get(ADDRESS)?.parse().ok()?;
    let SocketAddr::V4(address) = address else {
        return None;
    };
    let (network, prefix) = split_cidr(node.spec.as_ref()?.pod_cidr.as_ref()?)?;
    let pods = Subnet::of(network, prefix).ok();
    Some(Member {
        address: *address.ip(),
        pods: pods.filter(|pods| pods.address() == network)?,
        key: node
            .annotations()
            .get(WIREGUARD_KEY)
            .and_then(|key| key.parse().ok()),
    })
}

/// The ports of a service. Who asks from within the cluster may be led elsewhere than who comes from outside,
/// when one of them is to stay on the node.
fn ports(
    service: &Service,
    slices: &[&EndpointSlice],
    family: Family,
    node: &str,
    address: Ipv4Addr,
) -> Vec<ServicePort> {
    let Some(spec) = &service.spec else {
        return Vec::new();
    };
    let is_local = |policy: &Option<String>| policy.as_deref() == Some("Local");
    let (inside, outside) = (
        own_addresses(service, family),
        outer_addresses(service, family),
    );
    let keeps_address = matches!(spec.type_.as_deref(), Some("NodePort" | "LoadBalancer"))
        && [service.labels(), service.annotations()]
            .iter()
            .any(|all| all.get(CLIENT_ADDRESS).is_some_and(|value| value == "keep"));
    let mut all = Vec::new();
    for port in spec.ports.iter().flatten() {
        let Some(made) = open(port, spec.session_affinity.as_deref()) else {
            continue;
        };
        let within = ServicePort {
            addresses: inside.clone(),
            endpoints: endpoints(
                service,
                port,
                slices,
                family,
                is_local(&spec.internal_traffic_policy),
                node,
            ),
            ..made.clone()
        };
        let from_outside = ServicePort {
            addresses: outside.clone(),
            node_port: number(port.node_port),
            loopback: listed(service, LOOPBACK).any(|name| port.name.as_deref() == Some(name)),
            endpoints: endpoints(
                service,
                port,
                slices,
                family,
                is_local(&spec.external_traffic_policy),
                node,
            ),
            clients: if keeps_address {
                Clients::Preserved
            } else {
                Clients::Any
            },
            ..made
        };
        let first = all.len();
        if balanced(service, true).any(|ip| ip == address.to_string())
            && from_outside.node_port != Some(from_outside.port)
        {
            all.push(ServicePort {
                addresses: Vec::new(),
                node_port: Some(from_outside.port),
                ..from_outside.clone()
            });
        }
        if within.endpoints == from_outside.endpoints {
            all.push(ServicePort {
                addresses: [inside.clone(), outside.clone()].concat(),
                ..from_outside
            });
        } else {
            all.extend([within, from_outside]);
        }
        // As with kube-proxy, the external traffic policy does not apply to pods.
        if is_local(&spec.external_traffic_policy) {
            let for_pods = |open: &ServicePort| ServicePort {
                addresses: Vec::new(),
                endpoints: endpoints(service, port, slices, family, false, node),
                clients: Clients::Pods,
                ..open.clone()
            };
            let more: Vec<_> = all[first..]
                .iter()
                .filter(|one| !one.loopback)
                .map(for_pods)
                .collect();
            all.extend(more);
        }
    }
    all.retain(|port| !port.addresses.is_empty() || port.node_port.is_some());
    all
}

/// A port that leads nowhere yet; nothing for what is neither TCP nor UDP.
fn open(port: &Port, affinity: Option<&str>) -> Option<ServicePort> {
    Some(ServicePort {
        addresses: Vec::new(),
        port: number(Some(port.port))?,
        protocol: protocol(port.protocol.as_deref())?,
        node_port: None,
        loopback: false,
        endpoints: Vec::new(),
        remembers_clients: affinity == Some("ClientIP"),
        clients: Default::default(),
    })
}

/// Where a port leads.
fn endpoints(
    service: &Service,
    port: &Port,
    slices: &[&EndpointSlice],
    family: Family,
    local: bool,
    node: &str,
) -> Vec<SocketAddrV4> {
    let find = |answers: fn(&Endpoint) -> bool| {
        let mut found = Vec::new();
        for slice in slices {
            let named = |one: &&k8s_openapi::api::discovery::v1::EndpointPort| {
                one.name.as_deref().unwrap_or_default() == port.name.as_deref().unwrap_or_default()
            };
            let ports = slice.ports.iter().flatten();
            let Some(target) = ports.filter(named).find_map(|one| number(one.port)) else {
                continue;
            };
            let there = slice
                .endpoints
                .iter()
                .flatten()
                .filter(|one| answers(one))
                .filter(|one| !local || one.node_name.as_deref() == Some(node));
            found.extend(there.flat_map(|one| {
                family
                    .addresses(&one.addresses)
                    .map(|address| SocketAddrV4::new(address, target))
            }));
        }
        found.sort_unstable();
        found.dedup();
        found
    };
    tiers(service)
        .map(find)
        .find(|found| !found.is_empty())
        .unwrap_or_default()
}

/// The name of a service, and who answers to it.
fn name(service: &Service, slices: &[&EndpointSlice], family: Family) -> Option<ServiceName> {
    let spec = service.spec.as_ref()?;
    let own = own_addresses(service, family);
    let target = match spec.type_.as_deref() {
        Some("ExternalName") => NameTarget::Name(spec.external_name.clone()?),
        _ if own.is_empty() => NameTarget::Hosts,
        _ => NameTarget::Addresses(own),
    };
    let ports = spec.ports.iter().flatten().filter_map(|port| {
        Some(PortName {
            name: port.name.clone().filter(|name| !name.is_empty())?,
            protocol: protocol(port.protocol.as_deref())?,
            port: number(Some(port.port))?,
        })
    });
    // As with Docker, `tasks.web` are the tasks of `web`.
    let task = service
        .labels()
        .contains_key(SERVICE)
        .then(|| TASKS.to_owned());
    let answering = slices.iter().flat_map(|slice| &slice.endpoints).flatten();
    let hosts = answering.filter(|one| is_ready(one)).flat_map(|one| {
        family.addresses(&one.addresses).map(|address| HostName {
            address,
            name: one.hostname.clone().or_else(|| task.clone()),
        })
    });
    let mut hosts: Vec<HostName> = hosts.collect();
    hosts.sort_unstable();
    hosts.dedup();
    Some(ServiceName {
        namespace: service.namespace().to_owned(),
        name: service.name().to_owned(),
        target,
        ports: ports.collect(),
        hosts,
    })
}

/// The tasks of `shop_web` find it by that name, too, whatever its object is called, and by its aliases.
fn also_called(service: &Service, name: &ServiceName) -> Vec<ServiceName> {
    if name.target != NameTarget::Hosts {
        return Vec::new();
    }
    let own = service.labels().get(SERVICE).map(String::as_str);
    let others = own.into_iter().chain(listed(service, ALIASES));
    let others: BTreeSet<&str> = others.filter(|other| *other != name.name).collect();
    let called = |other: &str| ServiceName {
        name: other.to_owned(),
        ..name.clone()
    };
    others.into_iter().map(called).collect()
}

/// The addresses within the cluster; none when it is headless.
fn own_addresses(service: &Service, family: Family) -> Vec<Ipv4Addr> {
    let Some(spec) = &service.spec else {
        return Vec::new();
    };
    let all = spec.cluster_ips.as_deref().unwrap_or_default();
    let mut own = family
        .addresses(spec.cluster_ip.as_slice())
        .chain(family.addresses(all));
    own.next().into_iter().collect()
}

/// The addresses by which the world knows it.
fn outer_addresses(service: &Service, family: Family) -> Vec<Ipv4Addr> {
    let given = service.spec.iter().flat_map(|spec| &spec.external_ips);
    let all: Vec<String> = given
        .flatten()
        .cloned()
        .chain(balanced(service, false))
        .collect();
    family.addresses(&all).collect()
}

/// The addresses of a service's load balancer: either those of proxies, such as the nodes, or the virtual ones.
fn balanced(service: &Service, proxies: bool) -> impl Iterator<Item = String> {
    let is_balanced = service
        .spec
        .as_ref()
        .is_some_and(|spec| spec.type_.as_deref() == Some("LoadBalancer"));
    let all = service
        .status
        .iter()
        .flat_map(|status| &status.load_balancer)
        .flat_map(|balancer| &balancer.ingress)
        .flatten();
    all.filter(move |one| is_balanced && (one.ip_mode.as_deref() == Some("Proxy")) == proxies)
        .filter_map(|one| one.ip.clone())
}

fn number(port: Option<i32>) -> Option<u16> {
    port.and_then(|port| u16::try_from(port).ok())
        .filter(|port| *port > 0)
}

fn protocol(text: Option<&str>) -> Option<Protocol> {
    match text {
        None | Some("TCP") => Some(Protocol::Tcp),
        Some("UDP") => Some(Protocol::Udp),
        Some(_) => None,
    }
}
