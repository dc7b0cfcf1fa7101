//! Converts a service's network attachments to endpoint specs.
//!
//! A link alias is visible only to the linking container and is resolved at query time, because the target
//! may start later, be recreated or have several containers.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::Result;
use orc_host::network::{ENDPOINT_INTERFACE, EndpointSpec, Link};

use crate::lower::network_name;
use crate::model::Project;
use crate::model::service::{Service, ServiceNetwork};
use crate::spec::notation;

/// Returns one endpoint per network, highest priority first.
pub(crate) fn endpoints(
    project: &Project,
    service: &Service,
    container: &str,
) -> Result<Vec<EndpointSpec>> {
    if let Some(network) = service.network_mode.clone().filter(|mode| mode != "bridge") {
        // A network that `network_mode` names is joined without aliases.
        let mac = service.mac_address.clone();
        return Ok(vec![EndpointSpec {
            network,
            mac,
            ..EndpointSpec::default()
        }]);
    }
    let mut attachments: Vec<_> = service.networks.iter().collect();
    attachments.sort_by_key(|(_, options)| -options.as_ref().map_or(0, |options| options.priority));
    attachments
        .into_iter()
        .enumerate()
        .map(|(index, (key, options))| {
            let options = options.clone().unwrap_or_default();
            let links = links(project, service, key);
            let mut endpoint = endpoint(service, container, options)
                .map_err(|error| error.within(format!("network {key}")))?;
            endpoint.network = network_name(project, key);
            endpoint.links = links;
            if index == 0 && endpoint.mac.is_none() {
                endpoint.mac.clone_from(&service.mac_address);
            }
            Ok(endpoint)
        })
        .collect()
}

/// Builds an endpoint. The caller sets its network and links.
fn endpoint(service: &Service, container: &str, options: ServiceNetwork) -> Result<EndpointSpec> {
    let mut aliases = vec![service.name.clone(), container.to_owned()];
    aliases.extend(options.aliases);
    let mut seen = BTreeSet::new();
    aliases.retain(|alias| seen.insert(alias.clone()));
    let link_local = options.link_local_ips.iter();
    let mut driver_options = options.driver_opts;
    let interface = driver_options.remove(ENDPOINT_INTERFACE);
    Ok(EndpointSpec {
        aliases,
        ipv4: options
            .ipv4_address
            .as_deref()
            .map(notation::ipv4)
            .transpose()?,
        ipv6: options
            .ipv6_address
            .as_deref()
            .map(notation::ipv6)
            .transpose()?,
        link_local: link_local
            .map(|text| notation::address(text))
            .collect::<Result<_>>()?,
        mac: options.mac_address,
        gateway_priority: options.gw_priority,
        interface: options.interface_name.or(interface),
        driver_options,
        ..EndpointSpec::default()
    })
}

/// Returns the link aliases on one network: linked services that are also attached to it, and all
/// `external_links`.
pub(crate) fn links(project: &Project, service: &Service, network: &str) -> Vec<Link> {
    let service_links = service
        .links
        .iter()
        .map(|text| parse_link(text))
        .filter(|link| {
            project
                .service(&link.peer)
                .is_some_and(|other| other.networks.contains_key(network))
        });
    let external_links = service.external_links.iter().map(|text| parse_link(text));
    service_links
        .chain(external_links)
        .filter(|link| link.peer != link.alias)
        .collect()
}

/// Returns the endpoint of a service with `network_mode: bridge`, if it has links. The default bridge has no
/// service aliases, so each link targets a container and also adds that container's project names as aliases.
pub(crate) fn default_bridge_endpoint(
    project: &Project,
    service: &Service,
    first_container: &BTreeMap<String, String>,
) -> Option<EndpointSpec> {
    let mut links = Vec::new();
    for Link { peer, alias } in service.links.iter().map(|text| parse_link(text)) {
        let Some(container) = first_container.get(&peer) else {
            continue;
        };
        let replica = format!("{peer}-1");
        let full = format!("{}-{replica}", project.name);
        for alias in [alias, replica, full] {
            let peer = container.clone();
            let link = Link { peer, alias };
            if !links.contains(&link) {
                links.push(link);
            }
        }
    }
    links.extend(service.external_links.iter().map(|text| parse_link(text)));
    (!links.is_empty()).then(|| EndpointSpec {
        network: "bridge".into(),
        links,
        mac: service.mac_address.clone(),
        ..EndpointSpec::default()
    })
}

/// Parses `target` or `target:alias`.
fn parse_link(text: &str) -> Link {
    let (peer, alias) = text.split_once(':').unwrap_or((text, text));
    Link {
        peer: peer.into(),
        alias: alias.into(),
    }
}
