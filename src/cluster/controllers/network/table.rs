//! Computes one node's network state from Nodes, Services and EndpointSlices. Performs no I/O.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use k8s_openapi::api::core::v1::{Node, Service, ServicePort as Port, ServiceSpec};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use orc_base::subnet::{Subnet, split_cidr};
use orc_host::network::Protocol;
use orc_host::network::cluster::{
    CLIENT_ADDRESS, ClusterNetwork, DEFAULT_AFFINITY_SECONDS, DualStack, EndpointName, Ipv6Prefix,
    Member, NameTarget, NodePortClients, PortName, ServiceName, ServicePort,
};
use orc_kube::annotation::or_warn;
use orc_kube::node_keys::{ADDRESS, ENCRYPTED, WIREGUARD_KEY};
use orc_reconcile::cache::{Cache, Table};
use orc_reconcile::object::ResourceExt;
use orc_swarm::keys::{ALIASES, IPV4_PORTS, IPV6_PORTS, LOOPBACK_PORTS, SERVICE};

use crate::network::overlays::{Overlays, stable_address, virtual_port};
use crate::network::policy::policies;
use crate::network::slices::{IpFamily, endpoint_tiers, is_ready, node_hints, zone_hints};

/// The DNS label for the tasks of a Swarm service, as in `tasks.web`.
const TASKS: &str = "tasks";
/// The label of a Service that another proxy implements.
const PROXY_NAME: &str = "service.kubernetes.io/service-proxy-name";

/// The node for which a network is computed, and the cluster's addressing settings.
#[derive(Debug, Clone)]
pub struct NodeAddressing {
    /// The name of the node.
    pub node: String,
    /// The cluster-wide pod CIDR.
    pub pod_cidr: Subnet,
    /// The UDP port of the overlay, if it is not the default.
    pub data_port: Option<u16>,
    /// Whether the overlay is known to be encrypted. A Node annotation can turn encryption on, but never off.
    pub encrypted: bool,
    /// The IPv6 prefix of a dual-stack cluster.
    pub ipv6: Option<Ipv6Prefix>,
    /// The cluster's DNS domain.
    pub domain: String,
}

/// One service's contribution to a node's network.
#[derive(Default)]
pub(super) struct ServiceRecords {
    /// IPv4 first, then IPv6.
    pub(super) families: [FamilyRecords; 2],
    pub(super) overlays: Overlays,
}

/// The service ports and DNS names of one IP family.
#[derive(Default, PartialEq)]
pub(super) struct FamilyRecords {
    pub(super) ports: Vec<ServicePort>,
    pub(super) names: Vec<ServiceName>,
}

/// A node's network without any services, and the other nodes' standalone containers. `None` until the node
/// has its addresses.
pub(super) fn base_network(
    cache: &Cache,
    addressing: &NodeAddressing,
) -> Option<(ClusterNetwork, Overlays)> {
    let own = member(cache.nodes.get("", &addressing.node)?)?;
    let (mut peers, mut overlays) = (Vec::new(), Overlays::default());
    for node in cache
        .nodes
        .all()
        .filter(|node| node.name() != addressing.node)
    {
        if let Some(peer) = member(node) {
            overlays.add_containers(node, peer.pods);
            peers.push(peer);
        }
    }
    let network = ClusterNetwork {
        pods: addressing.pod_cidr,
        local_node: own,
        peers,
        data_port: addressing.data_port,
        encrypted: addressing.encrypted
            || cache
                .nodes
                .all()
                .any(|node| node.annotations().contains_key(ENCRYPTED)),
        services: Vec::new(),
        domain: addressing.domain.clone(),
        names: Vec::new(),
        segments: Vec::new(),
        policies: policies(cache),
        ipv6: addressing.ipv6.map(|prefix| DualStack {
            prefix,
            services: Vec::new(),
            names: Vec::new(),
        }),
    };
    Some((network, overlays))
}

/// The node whose view of a service is computed.
#[derive(Clone, Copy)]
pub(super) struct Viewer<'a> {
    pub(super) name: &'a str,
    pub(super) zone: Option<&'a String>,
    pub(super) member: &'a Member,
    pub(super) nodes: &'a Table<Node>,
}

pub(super) fn zone(node: &Node) -> Option<&String> {
    node.labels().get("topology.kubernetes.io/zone")
}

pub(super) fn service_records(
    service: &Service,
    slices: &[&EndpointSlice],
    addressing: &NodeAddressing,
    node: Viewer<'_>,
) -> ServiceRecords {
    let records = |family| FamilyRecords {
        ports: ports(service, slices, family, node),
        names: dns_name(service, slices, family).into_iter().collect(),
    };
    let mut result = ServiceRecords::default();
    let [ipv4, ipv6] = &mut result.families;
    if let Some(family) = addressing
        .ipv6
        .map(IpFamily::Ipv6)
        .filter(|family| family.is_used_by(service))
    {
        *ipv6 = records(family);
        if !IpFamily::Ipv4.is_used_by(service) {
            return result;
        }
    }
    *ipv4 = records(IpFamily::Ipv4);
    ipv4.ports.extend(virtual_port(service, slices));
    let aliases = ipv4.names.first().map(|name| alias_names(service, name));
    ipv4.names.extend(aliases.unwrap_or_default());
    if let Some(address) = stable_address(service) {
        for name in &mut ipv4.names {
            name.target = NameTarget::Addresses(vec![address]);
        }
    }
    result.overlays.add(service, slices);
    result
}

pub(super) fn member(node: &Node) -> Option<Member> {
    let address = or_warn(ADDRESS.get(node))?;
    let SocketAddr::V4(address) = address else {
        return None;
    };
    let (network, prefix) = split_cidr(node.spec.as_ref()?.pod_cidr.as_ref()?)?;
    let pods = Subnet::containing(network, prefix).ok();
    Some(Member {
        address: *address.ip(),
        pods: pods.filter(|pods| pods.address() == network)?,
        key: node
            .annotations()
            .get(WIREGUARD_KEY)
            .and_then(|key| key.parse().ok()),
    })
}

/// The ports of a service. In-cluster and external clients can get different endpoints if either traffic
/// policy is `Local`.
fn ports(
    service: &Service,
    slices: &[&EndpointSlice],
    family: IpFamily,
    node: Viewer<'_>,
) -> Vec<ServicePort> {
    let Some(spec) = proxied_spec(service) else {
        return Vec::new();
    };
    let only_on =
        |policy: &Option<String>| (policy.as_deref() == Some("Local")).then_some(node.name);
    let (cluster_ips, external_ips) = (
        cluster_addresses(service, family),
        external_addresses(service, family),
    );
    let preserves_client_ip = matches!(spec.type_.as_deref(), Some("NodePort" | "LoadBalancer"))
        && [service.labels(), service.annotations()]
            .iter()
            .any(|all| all.get(CLIENT_ADDRESS).is_some_and(|value| value == "keep"));
    let mut all = Vec::new();
    for port in spec.ports.iter().flatten() {
        let Some(base) = empty_port(port, spec) else {
            continue;
        };
        let endpoints = |only_on| endpoints(service, port, slices, family, only_on, node);
        let internal = ServicePort {
            addresses: cluster_ips.clone(),
            endpoints: endpoints(only_on(&spec.internal_traffic_policy)),
            ..base.clone()
        };
        let [loopback, only_ipv4, only_ipv6] =
            [LOOPBACK_PORTS, IPV4_PORTS, IPV6_PORTS].map(|key| {
                key.items(service)
                    .any(|name| port.name.as_deref() == Some(name))
            });
        let is_ipv4 = matches!(family, IpFamily::Ipv4);
        let external = ServicePort {
            addresses: external_ips.clone(),
            node_port: port_number(port.node_port).filter(|_| is_ipv4 || !only_ipv4),
            // The relay connects to 127.0.0.1.
            loopback: loopback || only_ipv6 && is_ipv4,
            // As Docker publishes ports. A Kubernetes Service names its own families.
            relays_ipv6: is_ipv4
                && !loopback
                && !only_ipv4
                && service.labels().contains_key(SERVICE),
            endpoints: endpoints(only_on(&spec.external_traffic_policy)),
            clients: if preserves_client_ip {
                NodePortClients::Preserved
            } else {
                NodePortClients::Any
            },
            ..base
        };
        let mut entrances = vec![external.clone()];
        if load_balancer_ips(service, true).any(|ip| ip == node.member.address.to_string())
            && external.node_port != Some(external.port)
        {
            let balanced = ServicePort {
                addresses: Vec::new(),
                node_port: Some(external.port),
                ..external.clone()
            };
            entrances.push(balanced.clone());
            all.push(balanced);
        }
        if internal.endpoints == external.endpoints {
            all.push(ServicePort {
                addresses: [cluster_ips.clone(), external_ips.clone()].concat(),
                ..external
            });
        } else {
            all.extend([internal, external]);
        }
        if only_on(&spec.external_traffic_policy).is_some() {
            for entrance in entrances.into_iter().filter(|entry| !entry.loopback) {
                all.extend(from_inside(entrance, slices, node, endpoints));
            }
        }
    }
    all.retain(|port| !port.addresses.is_empty() || port.node_port.is_some());
    all
}

/// The Service's spec, unless another proxy implements it.
pub(super) fn proxied_spec(service: &Service) -> Option<&ServiceSpec> {
    let is_proxied = !service.labels().contains_key(PROXY_NAME);
    service.spec.as_ref().filter(|_| is_proxied)
}

/// How this node and its pods reach a port with the external traffic policy `Local`. As with kube-proxy, they get
/// all endpoints, except at the address of another node, which offers only its own.
fn from_inside<'n>(
    entrance: ServicePort,
    slices: &[&EndpointSlice],
    node: Viewer<'n>,
    endpoints: impl Fn(Option<&'n str>) -> Vec<SocketAddrV4>,
) -> Vec<ServicePort> {
    let own = ServicePort {
        endpoints: endpoints(None),
        clients: NodePortClients::Pods,
        ..entrance
    };
    // Without any endpoint, the other node itself refuses the connection.
    let Some(port) = own.node_port.filter(|_| !own.endpoints.is_empty()) else {
        return vec![own];
    };
    let listed = slices.iter().flat_map(|slice| &slice.endpoints).flatten();
    let hosts: BTreeSet<&str> = listed
        .filter_map(|item| item.node_name.as_deref())
        .collect();
    let peers = node.nodes.all().filter(|peer| peer.name() != node.name);
    let mut all = Vec::from_iter(peers.filter_map(|peer| {
        let Member { address, pods, .. } = member(peer)?;
        Some(ServicePort {
            addresses: vec![address, pods.address(), pods.first_host()],
            port,
            node_port: None,
            endpoints: if hosts.contains(peer.name()) {
                endpoints(Some(peer.name()))
            } else {
                Vec::new()
            },
            ..own
        })
    }));
    all.insert(0, own);
    all
}

/// A port without addresses or endpoints. `None` for protocols other than TCP and UDP.
fn empty_port(port: &Port, spec: &ServiceSpec) -> Option<ServicePort> {
    let timeout = spec
        .session_affinity_config
        .as_ref()
        .and_then(|config| config.client_ip.as_ref()?.timeout_seconds?.try_into().ok());
    Some(ServicePort {
        addresses: Vec::new(),
        port: port_number(Some(port.port))?,
        protocol: protocol(port.protocol.as_deref())?,
        node_port: None,
        loopback: false,
        relays_ipv6: false,
        endpoints: Vec::new(),
        session_affinity: spec.session_affinity.as_deref() == Some("ClientIP"),
        affinity_seconds: timeout
            .filter(|seconds| ![0, DEFAULT_AFFINITY_SECONDS].contains(seconds)),
        clients: Default::default(),
    })
}

/// The endpoints of a port. Unless they are restricted to one node, their hints can narrow them.
fn endpoints(
    service: &Service,
    port: &Port,
    slices: &[&EndpointSlice],
    family: IpFamily,
    only_on: Option<&str>,
    node: Viewer<'_>,
) -> Vec<SocketAddrV4> {
    let spec = service.spec.as_ref();
    if (service.namespace(), service.name(), port.port) == ("kube-system", "kube-dns", 53)
        && slices.is_empty()
        && spec.is_some_and(|spec| spec.selector.is_none())
    {
        return vec![SocketAddrV4::new(node.member.pods.first_host(), 53)];
    }
    let find = |is_eligible: &dyn Fn(&Endpoint) -> bool| {
        let mut found = Vec::new();
        for slice in slices {
            let has_same_name = |item: &&k8s_openapi::api::discovery::v1::EndpointPort| {
                item.name.as_deref().unwrap_or_default() == port.name.as_deref().unwrap_or_default()
            };
            let ports = slice.ports.iter().flatten();
            let Some(target) = ports
                .filter(has_same_name)
                .find_map(|item| port_number(item.port))
            else {
                continue;
            };
            let eligible = slice
                .endpoints
                .iter()
                .flatten()
                .filter(|item| is_eligible(item))
                .filter(|item| only_on.is_none() || item.node_name.as_deref() == only_on);
            found.extend(eligible.filter_map(|item| {
                family
                    .addresses(&item.addresses)
                    .next()
                    .map(|address| SocketAddrV4::new(address, target))
            }));
        }
        found.sort_unstable();
        found.dedup();
        found
    };
    // A kind of hint counts only if every ready endpoint has it.
    let hinted = |hints: fn(&Endpoint) -> Vec<&str>, own: Option<&str>| {
        let own = own.filter(|_| only_on.is_none())?;
        let near = find(&|item| is_ready(item) && hints(item).contains(&own));
        let is_complete = || find(&|item| is_ready(item) && hints(item).is_empty()).is_empty();
        (!near.is_empty() && is_complete()).then_some(near)
    };
    hinted(node_hints, Some(node.name))
        .or_else(|| hinted(zone_hints, node.zone.map(String::as_str)))
        .into_iter()
        .chain(endpoint_tiers(service).map(|tier| find(&tier)))
        .find(|found| !found.is_empty())
        .unwrap_or_default()
}

/// The DNS name of a service, with its ready endpoints.
fn dns_name(service: &Service, slices: &[&EndpointSlice], family: IpFamily) -> Option<ServiceName> {
    let spec = service.spec.as_ref()?;
    let cluster_ips = cluster_addresses(service, family);
    let target = match spec.type_.as_deref() {
        Some("ExternalName") => NameTarget::Name(spec.external_name.clone()?),
        _ if cluster_ips.is_empty() => NameTarget::Hosts,
        _ => NameTarget::Addresses(cluster_ips),
    };
    let is_headless = target == NameTarget::Hosts;
    let ports = spec.ports.iter().flatten().filter_map(|port| {
        let name = port.name.clone().unwrap_or_default();
        let mut served = slices
            .iter()
            .filter(|_| is_headless)
            .flat_map(|slice| &slice.ports)
            .flatten();
        let served = served.find(|item| item.name.as_deref().unwrap_or_default() == name);
        Some(PortName {
            name,
            protocol: protocol(port.protocol.as_deref())?,
            port: port_number(served.map_or(Some(port.port), |item| item.port))?,
        })
    });
    // As in Docker, `tasks.web` resolves to the tasks of `web`.
    let task = service
        .labels()
        .contains_key(SERVICE)
        .then(|| TASKS.to_owned());
    let all_endpoints = slices.iter().flat_map(|slice| &slice.endpoints).flatten();
    let hosts = all_endpoints
        .filter(|endpoint| is_ready(endpoint))
        .flat_map(|endpoint| {
            family
                .addresses(&endpoint.addresses)
                .map(|address| EndpointName {
                    address,
                    name: endpoint.hostname.clone().or_else(|| task.clone()),
                })
        });
    let mut hosts: Vec<EndpointName> = hosts.collect();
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

/// Additional DNS names of a headless service: its Swarm name (such as `shop_web`), whatever its object is
/// called, and its aliases.
fn alias_names(service: &Service, name: &ServiceName) -> Vec<ServiceName> {
    if name.target != NameTarget::Hosts {
        return Vec::new();
    }
    let swarm_name = service.labels().get(SERVICE).map(String::as_str);
    let others = swarm_name.into_iter().chain(ALIASES.items(service));
    let others: BTreeSet<&str> = others.filter(|other| *other != name.name).collect();
    let with_name = |other: &str| ServiceName {
        name: other.to_owned(),
        ..name.clone()
    };
    others.into_iter().map(with_name).collect()
}

/// The cluster IP of this family. Empty for a headless service.
fn cluster_addresses(service: &Service, family: IpFamily) -> Vec<Ipv4Addr> {
    let Some(spec) = &service.spec else {
        return Vec::new();
    };
    let all = spec.cluster_ips.as_deref().unwrap_or_default();
    let mut parsed = family
        .addresses(spec.cluster_ip.as_slice())
        .chain(family.addresses(all));
    parsed.next().into_iter().collect()
}

/// The external IPs and the load balancer's virtual IPs.
fn external_addresses(service: &Service, family: IpFamily) -> Vec<Ipv4Addr> {
    let external_ips = service.spec.iter().flat_map(|spec| &spec.external_ips);
    let all: Vec<String> = external_ips
        .flatten()
        .cloned()
        .chain(load_balancer_ips(service, false))
        .collect();
    family.addresses(&all).collect()
}

/// A service's load balancer addresses: with `proxies`, those of proxies such as the nodes, otherwise the
/// virtual IPs.
fn load_balancer_ips(service: &Service, proxies: bool) -> impl Iterator<Item = String> {
    let is_load_balancer = service
        .spec
        .as_ref()
        .is_some_and(|spec| spec.type_.as_deref() == Some("LoadBalancer"));
    let all = service
        .status
        .iter()
        .flat_map(|status| &status.load_balancer)
        .flat_map(|balancer| &balancer.ingress)
        .flatten();
    all.filter(move |entry| {
        is_load_balancer && (entry.ip_mode.as_deref() == Some("Proxy")) == proxies
    })
    .filter_map(|entry| entry.ip.clone())
}

fn port_number(port: Option<i32>) -> Option<u16> {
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
