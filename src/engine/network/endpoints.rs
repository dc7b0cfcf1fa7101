//! A container's wishes for networks in the words of the network layer, and what came of them in
//! the words of people.
//!
//! Pure.

use std::collections::BTreeSet;

use orc_base::{Error, Result};
use orc_host::container::ContainerSpec;
use orc_host::network::{Endpoint, EndpointSpec, Ipv6Endpoint, Port, PortBinding, PublishedPort};
use orc_net::model::{self, PortRange, PortSpec, Sandbox};

use crate::config::effective::Effective;
use crate::network::networks::DEFAULT;
use crate::state::records::{Attachment, ContainerRecord, NetworkRecord, SandboxRecord};

/// The networks that a container joins: those of its spec, or the default one.
pub(crate) fn places(
    spec: &ContainerSpec,
    find: impl Fn(&str) -> Result<NetworkRecord>,
) -> Result<Vec<Attachment>> {
    if !spec.joins_networks() {
        return Ok(Vec::new());
    }
    let default = [EndpointSpec {
        network: DEFAULT.into(),
        ..EndpointSpec::default()
    }];
    let wanted = match spec.networks.is_empty() {
        true => &default[..],
        false => &spec.networks,
    };
    joined(wanted, find)
}

/// The networks that a container or a sandbox joins, each of them once.
pub(crate) fn joined(
    wanted: &[EndpointSpec],
    find: impl Fn(&str) -> Result<NetworkRecord>,
) -> Result<Vec<Attachment>> {
    let mut places: Vec<Attachment> = Vec::with_capacity(wanted.len());
    for endpoint in wanted {
        add_once(&mut places, place(endpoint, &find)?)?;
    }
    Ok(places)
}

/// Adds a network to those that a container joins. `Invalid` if it is among them.
pub(crate) fn add_once(places: &mut Vec<Attachment>, place: Attachment) -> Result<()> {
    if places
        .iter()
        .any(|other| other.network_id() == place.network_id())
    {
        return Err(Error::invalid(format!(
            "network {} is specified more than once",
            place.network_name
        )));
    }
    places.push(place);
    Ok(())
}

/// One network that a container joins.
pub(crate) fn place(
    endpoint: &EndpointSpec,
    find: impl Fn(&str) -> Result<NetworkRecord>,
) -> Result<Attachment> {
    let network = find(&endpoint.network)?.network;
    if let Some(address) = endpoint.ipv4
        && !network.subnet.contains(address)
    {
        return Err(Error::invalid(format!(
            "address {address} is not in subnet {} of network {}",
            network.subnet, network.name
        )));
    }
    if let Some(address) = endpoint.ipv6 {
        match network.ipv6 {
            None => {
                return Err(Error::invalid(format!(
                    "cannot assign address {address}: IPv6 is not enabled on network {}",
                    network.name
                )));
            }
            Some(plan) if !plan.subnet.contains(address) => {
                return Err(Error::invalid(format!(
                    "address {address} is not in subnet {} of network {}",
                    plan.subnet, network.name
                )));
            }
            Some(_) => {}
        }
    }
    Ok(Attachment {
        network: network.id,
        network_name: network.name.to_string(),
        overlay: None,
        spec: endpoint.clone(),
    })
}

/// The places in order of who gives the default route, one for each interface.
pub(crate) fn by_priority(places: &[Attachment]) -> Vec<&Attachment> {
    let mut sorted: Vec<&Attachment> = places.iter().collect();
    sorted.sort_by_key(|place| {
        let is_internal = place.overlay.as_ref().is_some_and(|one| one.internal);
        (is_internal, std::cmp::Reverse(place.spec.gateway_priority))
    });
    let mut networks = BTreeSet::new();
    sorted.retain(|place| networks.insert(place.network.clone()));
    sorted
}

/// A container's place in the words of the network layer.
pub(crate) fn endpoint(place: &Attachment, hostname: &str) -> Result<model::EndpointSpec> {
    known_as(place, extra_names(place, hostname))
}

/// The same of anybody who is known by these names, beside its own and its short id.
pub(crate) fn known_as(place: &Attachment, names: Vec<String>) -> Result<model::EndpointSpec> {
    let mut wish = model::EndpointSpec::new(place.network.clone());
    wish.interface = place.spec.interface.clone();
    wish.address = place.spec.ipv4;
    wish.mac = place.spec.mac.as_deref().map(str::parse).transpose()?;
    wish.names = names;
    wish.ipv6 = place.spec.ipv6;
    wish.link_local.clone_from(&place.spec.link_local);
    wish.links.clone_from(&place.spec.links);
    Ok(wish)
}

/// The MAC address to report; an ipvlan interface has none of its own.
pub(crate) fn own_mac(endpoint: &model::Endpoint) -> Option<String> {
    let is_own = endpoint.underlay.is_none_or(|mode| mode.has_own_mac());
    is_own.then(|| endpoint.mac.to_string())
}

/// The names of a container beside its own and its short id.
fn extra_names(place: &Attachment, hostname: &str) -> Vec<String> {
    let mut names = place.spec.aliases.clone();
    if !names.iter().any(|name| name == hostname) {
        names.push(hostname.into());
    }
    names
}

/// The ports that the machine is to answer on.
pub(crate) fn ports(spec: &ContainerSpec, effective: &Effective) -> Result<Vec<PortSpec>> {
    if !spec.joins_networks() {
        return Ok(Vec::new());
    }
    let bound: BTreeSet<Port> = spec.ports.iter().map(|binding| binding.port).collect();
    let exposed = effective
        .exposed_ports
        .iter()
        .filter(|port| spec.publish_all && !bound.contains(port))
        .map(|port| PortBinding {
            port: *port,
            host_ip: None,
            host_ports: None,
        });
    spec.ports
        .iter()
        .cloned()
        .chain(exposed)
        .map(|binding| port(&binding))
        .collect()
}

/// A wish for a port in the words of the network layer.
pub(crate) fn port(binding: &PortBinding) -> Result<PortSpec> {
    let range = binding.host_ports.filter(|(first, _)| *first > 0);
    Ok(PortSpec {
        host_ip: binding.host_ip,
        host_port: range
            .map(|(first, last)| PortRange::new(first, last))
            .transpose()?,
        container_port: binding.port.number,
        protocol: binding.port.protocol,
    })
}

/// The container's places as people see them, with addresses while it runs.
pub(crate) fn endpoints(record: &ContainerRecord, sandbox: Option<&Sandbox>) -> Vec<Endpoint> {
    let own = [record.name.as_str(), record.id.short()];
    let names = |place: &Attachment| extra_names(place, &record.effective.hostname);
    let places = record.places.iter();
    places
        .map(|place| seen(place, sandbox, own, names(place)))
        .collect()
}

/// The same of a sandbox.
pub(crate) fn sandbox_endpoints(record: &SandboxRecord) -> Vec<Endpoint> {
    let own = [record.name.as_str(), record.id.short()];
    let places = record.places.iter();
    places
        .map(|place| {
            seen(
                place,
                record.network.as_ref(),
                own,
                place.spec.aliases.clone(),
            )
        })
        .collect()
}

/// A place as people see it. It is known by its `own` names and by `more`.
fn seen(
    place: &Attachment,
    sandbox: Option<&Sandbox>,
    own: [&str; 2],
    more: Vec<String>,
) -> Endpoint {
    let now = sandbox.and_then(|sandbox| sandbox.endpoint(&place.network));
    let mut dns_names = own.map(str::to_owned).to_vec();
    for name in more {
        if !dns_names.contains(&name) {
            dns_names.push(name);
        }
    }
    Endpoint {
        spec: place.spec.clone(),
        network_name: place.network_name.clone(),
        network_id: place.network_id().to_owned(),
        address: now.map(|endpoint| endpoint.address),
        prefix: now.map_or(0, |endpoint| endpoint.prefix),
        gateway: now
            .and_then(|endpoint| endpoint.gateway)
            .filter(|gateway| !gateway.is_unspecified()),
        ipv6: now
            .and_then(|endpoint| endpoint.ipv6)
            .map(|ipv6| Ipv6Endpoint {
                gateway: ipv6.gateway.filter(|gateway| !gateway.is_unspecified()),
                ..ipv6
            }),
        mac: now.and_then(own_mac),
        dns_names,
    }
}

/// What is reachable from outside now.
pub(crate) fn published(sandbox: Option<&Sandbox>) -> Vec<PublishedPort> {
    let ports = sandbox.map_or(&[][..], |sandbox| &sandbox.ports);
    ports
        .iter()
        .map(|port| PublishedPort {
            port: Port {
                number: port.container_port,
                protocol: port.protocol,
            },
            host_ip: port.host_ip,
            host_port: port.host_port,
        })
        .collect()
}
