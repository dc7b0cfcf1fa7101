//! The members, DNS names and virtual IPs of overlay networks. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};

use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use orc_base::subnet::Subnet;
use orc_host::cluster::{AttachedContainer, Segment, ServicePort};
use orc_host::network::Protocol;
use orc_kube::kinds::VIRTUAL_IP;
use orc_kube::node_keys::ATTACHED;
use orc_swarm::keys::{ALIASES, INTERNAL, NETWORK_ALIASES, NETWORKS, SERVICE, TASK_NAMES};

use crate::network::slices::{addresses, is_ready, is_terminating, listed, still_serves};
use crate::object::Facts;

/// The overlay networks by name.
#[derive(Default)]
pub(super) struct Overlays(BTreeMap<String, Overlay>);

#[derive(Default)]
struct Overlay {
    internal: bool,
    members: BTreeSet<Ipv4Addr>,
    names: BTreeMap<String, BTreeSet<Ipv4Addr>>,
}

impl Overlay {
    fn name(&mut self, name: &str, address: Ipv4Addr) {
        let named = self.names.entry(name.to_ascii_lowercase());
        named.or_default().insert(address);
    }
}

impl Overlays {
    /// Puts the pods of a service on its networks, whether they are ready or not.
    pub(super) fn add(&mut self, service: &Service, slices: &[&EndpointSlice]) {
        let internal: Vec<&str> = listed(service, INTERNAL).collect();
        for network in listed(service, NETWORKS) {
            let overlay = self.0.entry(network.to_owned()).or_default();
            overlay.internal |= internal.contains(&network);
            overlay.members.extend(select(slices, |_| true));
            overlay.members.extend(virtual_ip(service));
            let ready = select(slices, is_ready);
            for name in service_names(service, network) {
                for address in &ready {
                    overlay.name(name, *address);
                    overlay.name(&format!("tasks.{name}"), *address);
                }
            }
            // A task that is not healthy yet has its own names: peers need them to become healthy.
            let staying = select(slices, |one| !is_terminating(one));
            for (address, names) in slices.iter().flat_map(|slice| task_names(slice)) {
                if staying.contains(&address) {
                    for name in names {
                        overlay.name(&name, address);
                    }
                }
            }
        }
    }

    /// Adds the standalone containers of another node. A node speaks only for addresses in its own subnet.
    pub(super) fn add_containers(&mut self, node: &Node, subnet: Subnet) {
        let text = node.annotations().get(ATTACHED);
        let all: Option<Vec<AttachedContainer>> =
            text.and_then(|text| serde_json::from_str(text).ok());
        for container in all.into_iter().flatten() {
            if subnet.contains(container.address) {
                let overlay = self.0.entry(container.network).or_default();
                overlay.internal |= container.internal;
                overlay.members.insert(container.address);
                for name in &container.names {
                    overlay.name(name, container.address);
                }
            }
        }
    }

    pub(super) fn into_list(self) -> Vec<Segment> {
        let entry = |(name, addresses)| (name, Vec::from_iter(addresses));
        let segment = |(name, overlay): (String, Overlay)| Segment {
            name,
            internal: overlay.internal,
            pods: overlay.members.into_iter().collect(),
            names: overlay.names.into_iter().map(entry).collect(),
        };
        self.0.into_iter().map(segment).collect()
    }
}

/// The service's name and its aliases on one network.
fn service_names<'s>(service: &'s Service, network: &str) -> Vec<&'s str> {
    let mut names: Vec<&str> = service
        .labels()
        .get(SERVICE)
        .map(String::as_str)
        .into_iter()
        .collect();
    if service.annotations().contains_key(NETWORK_ALIASES) {
        let placed = listed(service, NETWORK_ALIASES).filter_map(|pair| pair.rsplit_once('='));
        names.extend(
            placed
                .filter(|(on, _)| *on == network)
                .map(|(_, alias)| alias),
        );
    } else {
        names.extend(listed(service, ALIASES));
    }
    // The name within its stack.
    names.push(service.name());
    names
}

fn task_names(slice: &EndpointSlice) -> BTreeMap<Ipv4Addr, Vec<String>> {
    let text = slice.annotations().get(TASK_NAMES);
    text.and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default()
}

fn select(slices: &[&EndpointSlice], wanted: fn(&Endpoint) -> bool) -> BTreeSet<Ipv4Addr> {
    let all = slices.iter().flat_map(|slice| &slice.endpoints).flatten();
    all.filter(|one| wanted(one))
        .flat_map(|one| addresses(&one.addresses))
        .collect()
}

fn virtual_ip(service: &Service) -> Option<Ipv4Addr> {
    service.annotations().get(VIRTUAL_IP)?.parse().ok()
}

/// Leads all ports of a service's virtual IP to its ready tasks, or else to those that still serve.
pub(super) fn virtual_port(service: &Service, slices: &[&EndpointSlice]) -> Option<ServicePort> {
    let address = virtual_ip(service)?;
    let mut tasks = select(slices, is_ready);
    if tasks.is_empty() {
        tasks = select(slices, still_serves);
    }
    (!tasks.is_empty()).then(|| ServicePort {
        addresses: vec![address],
        port: 0,
        protocol: Protocol::Tcp,
        node_port: None,
        loopback: false,
        endpoints: tasks
            .into_iter()
            .map(|task| SocketAddrV4::new(task, 0))
            .collect(),
        remembers_clients: false,
    })
}
