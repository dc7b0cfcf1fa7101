//! Converts a container's network and port settings into requests for the network layer, and the resulting
//! endpoints back into API types.

use std::collections::BTreeSet;

use orc_base::{Error, Result};
use orc_host::container::ContainerSpec;
use orc_host::network::{Endpoint, EndpointSpec, Ipv6Endpoint, Port, PortBinding, PublishedPort};
use orc_net::model::{self, PortRange, PortSpec, Sandbox};

use crate::config::effective::EffectiveConfig;
use crate::network::networks::DEFAULT_NETWORK;
use crate::state::records::{Attachment, ContainerRecord, NetworkRecord, SandboxRecord};

/// The networks that a container joins: those of its spec, or the default one.
pub(crate) fn container_attachments(
    spec: &ContainerSpec,
    find: impl Fn(&str) -> Result<NetworkRecord>,
) -> Result<Vec<Attachment>> {
    if !spec.joins_networks() {
        return Ok(Vec::new());
    }
    let default = [EndpointSpec {
        network: DEFAULT_NETWORK.into(),
        ..EndpointSpec::default()
    }];
    let specs = match spec.networks.is_empty() {
        true => &default[..],
        false => &spec.networks,
    };
    resolve_attachments(specs, find)
}

/// Resolves the networks of a container or sandbox, rejecting duplicates.
pub(crate) fn resolve_attachments(
    specs: &[EndpointSpec],
    find: impl Fn(&str) -> Result<NetworkRecord>,
) -> Result<Vec<Attachment>> {
    let mut attachments: Vec<Attachment> = Vec::with_capacity(specs.len());
    for endpoint in specs {
        push_unique(&mut attachments, resolve_attachment(endpoint, &find)?)?;
    }
    Ok(attachments)
}

/// Appends an attachment. Fails with `Invalid` if its network is already in the list.
pub(crate) fn push_unique(attachments: &mut Vec<Attachment>, attachment: Attachment) -> Result<()> {
    if attachments
        .iter()
        .any(|other| other.network_id() == attachment.network_id())
    {
        return Err(Error::invalid(format!(
            "network {} is specified more than once",
            attachment.network_name
        )));
    }
    attachments.push(attachment);
    Ok(())
}

/// Resolves an endpoint's network and validates its static addresses.
pub(crate) fn resolve_attachment(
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

/// Sorts attachments so that the first provides the default route, keeping one for each interface.
pub(crate) fn by_priority(attachments: &[Attachment]) -> Vec<&Attachment> {
    let mut sorted: Vec<&Attachment> = attachments.iter().collect();
    sorted.sort_by_key(|attachment| {
        let is_internal = attachment
            .overlay
            .as_ref()
            .is_some_and(|overlay| overlay.internal);
        (
            is_internal,
            std::cmp::Reverse(attachment.spec.gateway_priority),
        )
    });
    let mut networks = BTreeSet::new();
    sorted.retain(|attachment| networks.insert(attachment.network.clone()));
    sorted
}

/// Converts a container's attachment into the network layer's endpoint spec.
pub(crate) fn endpoint_spec(
    attachment: &Attachment,
    hostname: &str,
) -> Result<model::EndpointSpec> {
    endpoint_spec_with_names(attachment, extra_names(attachment, hostname))
}

/// Converts an attachment into an endpoint spec that resolves by `names`, in addition to its owner's name and
/// short ID.
pub(crate) fn endpoint_spec_with_names(
    attachment: &Attachment,
    names: Vec<String>,
) -> Result<model::EndpointSpec> {
    let mut spec = model::EndpointSpec::new(attachment.network.clone());
    spec.interface = attachment.spec.interface.clone();
    spec.address = attachment.spec.ipv4;
    spec.mac = attachment.spec.mac.as_deref().map(str::parse).transpose()?;
    spec.names = names;
    spec.ipv6 = attachment.spec.ipv6;
    spec.link_local.clone_from(&attachment.spec.link_local);
    spec.links.clone_from(&attachment.spec.links);
    Ok(spec)
}

/// The MAC address to report; an ipvlan interface has none of its own.
pub(crate) fn reported_mac(endpoint: &model::Endpoint) -> Option<String> {
    let is_own = endpoint.underlay.is_none_or(|mode| mode.has_own_mac());
    is_own.then(|| endpoint.mac.to_string())
}

/// A container's DNS names other than its name and short ID.
fn extra_names(attachment: &Attachment, hostname: &str) -> Vec<String> {
    let mut names = attachment.spec.aliases.clone();
    if !names.iter().any(|name| name == hostname) {
        names.push(hostname.into());
    }
    names
}

/// The ports to publish on the host.
pub(crate) fn port_specs(
    spec: &ContainerSpec,
    effective: &EffectiveConfig,
) -> Result<Vec<PortSpec>> {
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
        .map(|binding| port_spec(&binding))
        .collect()
}

pub(crate) fn port_spec(binding: &PortBinding) -> Result<PortSpec> {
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

/// A container's endpoints for `inspect`. They have addresses only while it runs.
pub(crate) fn container_endpoints(
    record: &ContainerRecord,
    sandbox: Option<&Sandbox>,
) -> Vec<Endpoint> {
    let base_names = [record.name.as_str(), record.id.short()];
    let names = |attachment: &Attachment| extra_names(attachment, &record.effective.hostname);
    let attachments = record.attachments.iter();
    attachments
        .map(|attachment| to_api_endpoint(attachment, sandbox, base_names, names(attachment)))
        .collect()
}

/// A sandbox's endpoints for `inspect`.
pub(crate) fn sandbox_endpoints(record: &SandboxRecord) -> Vec<Endpoint> {
    let base_names = [record.name.as_str(), record.id.short()];
    let attachments = record.attachments.iter();
    attachments
        .map(|attachment| {
            to_api_endpoint(
                attachment,
                record.network.as_ref(),
                base_names,
                attachment.spec.aliases.clone(),
            )
        })
        .collect()
}

/// Converts an attachment for the API. Its DNS names are `base_names` followed by `extra_names`.
fn to_api_endpoint(
    attachment: &Attachment,
    sandbox: Option<&Sandbox>,
    base_names: [&str; 2],
    extra_names: Vec<String>,
) -> Endpoint {
    let live = sandbox.and_then(|sandbox| sandbox.endpoint(&attachment.network));
    let mut dns_names = base_names.map(str::to_owned).to_vec();
    for name in extra_names {
        if !dns_names.contains(&name) {
            dns_names.push(name);
        }
    }
    Endpoint {
        spec: attachment.spec.clone(),
        network_name: attachment.network_name.clone(),
        network_id: attachment.network_id().to_owned(),
        address: live.map(|endpoint| endpoint.address),
        prefix: live.map_or(0, |endpoint| endpoint.prefix),
        gateway: live
            .and_then(|endpoint| endpoint.gateway)
            .filter(|gateway| !gateway.is_unspecified()),
        ipv6: live
            .and_then(|endpoint| endpoint.ipv6)
            .map(|ipv6| Ipv6Endpoint {
                gateway: ipv6.gateway.filter(|gateway| !gateway.is_unspecified()),
                ..ipv6
            }),
        mac: live.and_then(reported_mac),
        dns_names,
    }
}

/// The ports that are currently published.
pub(crate) fn published_ports(sandbox: Option<&Sandbox>) -> Vec<PublishedPort> {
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
