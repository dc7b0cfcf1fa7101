//! Computes the members, DNS names and virtual IPs of overlay networks. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};

use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use orc_base::subnet::Subnet;
use orc_host::network::Protocol;
use orc_host::network::cluster::{STACK, Segment, ServicePort};
use orc_host::network::endpoints::SegmentChange;
use orc_kube::annotation::or_warn;
use orc_kube::kinds::VIRTUAL_IP;

use orc_reconcile::object::ResourceExt;
use orc_swarm::keys::{
    ALIASES, ATTACHED, INTERNAL_NETWORKS, NAME, NETWORK_ALIASES, NETWORKS, RESOLVES_TO_VIP,
    TASK_NAMES,
};
use orc_swarm::names::{is_original, service_of, short_name};

use crate::network::slices::{addresses, endpoint_tiers, is_compose, is_ready, is_terminating};

/// The overlay networks by name.
#[derive(Default)]
pub(super) struct Overlays(BTreeMap<String, Overlay>);

#[derive(Default)]
struct Overlay {
    internal: bool,
    /// The namespaces of its services.
    namespaces: BTreeSet<String>,
    /// DNS records and, with no name, members. The value is a reference count of the services and nodes that
    /// contribute the entry.
    addresses: BTreeMap<(Option<String>, Ipv4Addr), usize>,
}

impl Overlay {
    fn add_name(&mut self, name: &str, address: Ipv4Addr) {
        self.addresses
            .insert((Some(name.to_ascii_lowercase()), address), 1);
    }

    fn add_members(&mut self, members: impl IntoIterator<Item = Ipv4Addr>) {
        self.addresses
            .extend(members.into_iter().map(|address| ((None, address), 1)));
    }
}

impl Overlays {
    /// Adds a service's pods to its networks, whether or not they are ready.
    pub(super) fn add(&mut self, service: &Service, slices: &[&EndpointSlice]) {
        let label = |key: &str| service.labels().get(key).map(String::as_str);
        // A copy of the Service in another namespace must not take the original's DNS names.
        if service_of(&service.metadata).is_some_and(|name| {
            !is_original(service.namespace(), service.name(), name, label(STACK))
        }) {
            return;
        }
        let internal: Vec<&str> = INTERNAL_NETWORKS.items(service).collect();
        for network in NETWORKS.items(service) {
            let overlay = self.0.entry(network.to_owned()).or_default();
            overlay.internal |= internal.contains(&network);
            overlay.namespaces.insert(service.namespace().to_owned());
            overlay.add_members(select_addresses(slices, |_| true));
            overlay.add_members(virtual_ip(service));
            let tasks = if is_compose(service) {
                reachable_addresses(service, slices)
            } else {
                select_addresses(slices, is_ready)
            };
            let (shared, stable) = (service_names(service, network), stable_address(service));
            for name in &shared {
                if let Some(address) = stable {
                    overlay.add_name(name, address);
                }
                for address in &tasks {
                    overlay.add_name(name, stable.unwrap_or(*address));
                    overlay.add_name(&format!("tasks.{name}"), *address);
                }
            }
            // Reverse lookups return the name that ends in the network's name.
            if let Some(address) = stable {
                overlay.add_name(&format!("{}.{network}", service.name()), address);
            }
            // A task's own names resolve before it is healthy, because its peers may need them to become
            // healthy.
            let not_terminating = select_addresses(slices, |item| !is_terminating(item));
            for (address, names) in slices.iter().flat_map(|slice| task_names(slice)) {
                if not_terminating.contains(&address) {
                    if let Some(name) = names
                        .first()
                        .filter(|_| stable.is_some() || is_compose(service))
                    {
                        overlay.add_name(&format!("{name}.{network}"), address);
                    }
                    let is_stable = |name: &str| {
                        stable.is_some()
                            && shared.iter().any(|item| item.eq_ignore_ascii_case(name))
                    };
                    for name in names.iter().filter(|name| !is_stable(name)) {
                        overlay.add_name(name, address);
                    }
                }
            }
        }
    }

    /// Adds the standalone containers of another node. A node is only trusted for addresses in its own
    /// subnet.
    pub(super) fn add_containers(&mut self, node: &Node, subnet: Subnet) {
        for container in or_warn(ATTACHED.get(node)).unwrap_or_default() {
            if subnet.contains(container.address) {
                let overlay = self.0.entry(container.network).or_default();
                overlay.internal |= container.internal;
                overlay.add_members([container.address]);
                for name in &container.names {
                    overlay.add_name(name, container.address);
                }
            }
        }
    }

    /// Adds the overlays of one service.
    pub(super) fn merge(&mut self, other: &Self) {
        for (network, other) in &other.0 {
            let overlay = self.0.entry(network.clone()).or_default();
            overlay.internal |= other.internal;
            overlay.namespaces.extend(other.namespaces.iter().cloned());
            for key in other.addresses.keys() {
                *overlay.addresses.entry(key.clone()).or_default() += 1;
            }
        }
    }

    /// Replaces the merged entries of one service, whose set of networks must be unchanged. Returns the
    /// resulting segment changes.
    pub(super) fn replace(&mut self, old: &Self, new: &Self) -> Vec<SegmentChange> {
        let mut changes = Vec::new();
        for ((network, old), new) in old.0.iter().zip(new.0.values()) {
            let counts = &mut self.0.entry(network.clone()).or_default().addresses;
            for (these, others, present) in [(old, new, false), (new, old, true)] {
                for key in these
                    .addresses
                    .keys()
                    .filter(|key| !others.addresses.contains_key(key))
                {
                    let before = counts.remove(key).unwrap_or(0);
                    let after = if present { before + 1 } else { before - 1 };
                    if after > 0 {
                        counts.insert(key.clone(), after);
                    }
                    if before == 0 || after == 0 {
                        let (name, address) = key.clone();
                        changes.push(SegmentChange {
                            network: network.clone(),
                            name,
                            address,
                            present,
                        });
                    }
                }
            }
        }
        changes
    }

    pub(super) fn segments(&self) -> Vec<Segment> {
        let segment = |(name, overlay): (&String, &Overlay)| {
            let mut segment = Segment {
                name: name.clone(),
                internal: overlay.internal,
                namespaces: overlay.namespaces.iter().cloned().collect(),
                ..Segment::default()
            };
            for (name, address) in overlay.addresses.keys() {
                match name {
                    Some(name) => segment
                        .names
                        .entry(name.clone())
                        .or_default()
                        .push(*address),
                    None => segment.pods.push(*address),
                }
            }
            segment
        };
        self.0.iter().map(segment).collect()
    }
}

/// The service's name and its aliases on one network.
fn service_names<'s>(service: &'s Service, network: &str) -> Vec<&'s str> {
    let exact = service_of(&service.metadata);
    let mut names = Vec::from_iter(exact);
    if service.annotations().contains_key(NETWORK_ALIASES.name) {
        let pairs = NETWORK_ALIASES
            .items(service)
            .filter_map(|pair| pair.rsplit_once('='));
        names.extend(
            pairs
                .filter(|(alias_network, _)| *alias_network == network)
                .map(|(_, alias)| alias),
        );
    } else {
        names.extend(ALIASES.items(service));
    }
    // The service's name within its stack.
    let stack = service.labels().get(STACK).filter(|_| is_compose(service));
    names.extend(
        exact
            .zip(stack)
            .map(|(name, stack)| short_name(name, stack)),
    );
    // With the annotation, the object's name may be that of another service.
    if !service.annotations().contains_key(NAME) {
        names.push(service.name());
    }
    names
}

fn task_names(slice: &EndpointSlice) -> BTreeMap<Ipv4Addr, Vec<String>> {
    or_warn(TASK_NAMES.get(slice)).unwrap_or_default()
}

fn select_addresses(
    slices: &[&EndpointSlice],
    predicate: fn(&Endpoint) -> bool,
) -> BTreeSet<Ipv4Addr> {
    let endpoints = slices.iter().flat_map(|slice| &slice.endpoints).flatten();
    endpoints
        .filter(|item| predicate(item))
        .flat_map(|item| addresses(&item.addresses))
        .collect()
}

fn virtual_ip(service: &Service) -> Option<Ipv4Addr> {
    service.annotations().get(VIRTUAL_IP)?.parse().ok()
}

/// The virtual IP, if the service's names resolve to it instead of to its tasks.
pub(super) fn stable_address(service: &Service) -> Option<Ipv4Addr> {
    virtual_ip(service)
        .filter(|_| is_compose(service) || service.annotations().contains_key(RESOLVES_TO_VIP))
}

fn reachable_addresses(service: &Service, slices: &[&EndpointSlice]) -> BTreeSet<Ipv4Addr> {
    let mut tiers = endpoint_tiers(service).map(|tier| select_addresses(slices, tier));
    tiers.find(|tasks| !tasks.is_empty()).unwrap_or_default()
}

/// Forwards all ports of a service's virtual IP to its tasks. Without tasks, connections to its name are
/// refused.
pub(super) fn virtual_port(service: &Service, slices: &[&EndpointSlice]) -> Option<ServicePort> {
    let address = virtual_ip(service)?;
    let tasks = reachable_addresses(service, slices);
    (!tasks.is_empty() || stable_address(service).is_some()).then(|| ServicePort {
        addresses: vec![address],
        port: 0,
        protocol: Protocol::Tcp,
        node_port: None,
        loopback: false,
        relays_ipv6: false,
        endpoints: tasks
            .into_iter()
            .map(|task| SocketAddrV4::new(task, 0))
            .collect(),
        session_affinity: false,
        affinity_seconds: None,
        clients: Default::default(),
    })
}
