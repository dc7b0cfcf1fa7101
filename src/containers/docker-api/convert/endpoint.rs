//! Converts a container's network endpoints, both requested and actual, to and from Docker's JSON.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::str::FromStr;

use orc_base::{Context, Error, Result};
use orc_host::network::{
    ENDPOINT_INTERFACE, ENDPOINT_SYSCTLS, Endpoint, EndpointSpec, Ipv6Endpoint, Link,
};

use crate::convert::namespace::DEFAULT_NETWORK;
use crate::convert::resources;
use crate::wire::network::{EndpointIpam, EndpointSettings};

/// Encodes an endpoint spec. The network name is not included.
pub(crate) fn spec_to_wire(spec: &EndpointSpec) -> EndpointSettings {
    let ipam = EndpointIpam {
        ipv4_address: address_or_empty(spec.ipv4),
        ipv6_address: address_or_empty(spec.ipv6),
        link_local_ips: spec.link_local.iter().map(IpAddr::to_string).collect(),
    };
    EndpointSettings {
        ipam_config: (ipam != EndpointIpam::default()).then_some(ipam),
        links: spec
            .links
            .iter()
            .map(|link| format!("{}:{}", link.peer, link.alias))
            .collect(),
        aliases: spec.aliases.clone(),
        mac_address: spec.mac.clone().unwrap_or_default(),
        driver_opts: spec
            .interface
            .iter()
            .map(|name| (ENDPOINT_INTERFACE.to_owned(), name.clone()))
            .chain(spec.driver_options.clone())
            .collect(),
        gw_priority: spec.gateway_priority,
        ..Default::default()
    }
}

/// The inverse of [`spec_to_wire`]. `network` is the endpoint's key in the request.
pub(crate) fn spec_from_wire(
    network: &str,
    settings: &EndpointSettings,
    warnings: &mut Vec<String>,
) -> Result<EndpointSpec> {
    let context = || format!("endpoint on network {network}");
    let none = EndpointIpam::default();
    let ipam = settings.ipam_config.as_ref().unwrap_or(&none);
    let mut driver_options = settings.driver_opts.clone();
    let interface = driver_options.remove(ENDPOINT_INTERFACE);
    for option in driver_options.keys().filter(|key| *key != ENDPOINT_SYSCTLS) {
        warnings.push(format!(
            "{}: driver option `{option}` is not supported and was ignored",
            context()
        ));
    }
    Ok(EndpointSpec {
        network: match network {
            "default" => DEFAULT_NETWORK.into(),
            _ => network.into(),
        },
        aliases: settings.aliases.clone(),
        ipv4: parse_requested_address("IPv4Address", "an IPv4 address", &ipam.ipv4_address)
            .context(context)?,
        ipv6: parse_requested_address("IPv6Address", "an IPv6 address", &ipam.ipv6_address)
            .context(context)?,
        link_local: ipam
            .link_local_ips
            .iter()
            .filter_map(|text| {
                parse_requested_address("LinkLocalIPs", "an IP address", text).transpose()
            })
            .collect::<Result<_>>()
            .context(context)?,
        links: settings.links.iter().map(|text| link(text)).collect(),
        mac: resources::non_empty(&settings.mac_address),
        gateway_priority: settings.gw_priority,
        interface,
        driver_options,
    })
}

/// Parses a requested address. An empty string means none.
fn parse_requested_address<A: FromStr>(
    field: &str,
    expected: &str,
    text: &str,
) -> Result<Option<A>> {
    match text {
        "" => Ok(None),
        _ => text
            .parse()
            .map(Some)
            .map_err(|_| Error::invalid(format!("`{field}`: `{text}` is not {expected}"))),
    }
}

/// Parses `db`, or `db:database` with an alias.
pub(crate) fn link(text: &str) -> Link {
    let (peer, alias) = text.split_once(':').unwrap_or((text, text));
    Link {
        // Docker's clients may write a leading slash (`/db`) on either side.
        peer: peer.trim_start_matches('/').into(),
        alias: alias.rsplit('/').next().unwrap_or(alias).into(),
    }
}

/// Encodes an endpoint's actual state. `extended` adds its original spec.
pub(crate) fn to_wire(endpoint: &Endpoint, container: &str, extended: bool) -> EndpointSettings {
    EndpointSettings {
        mac_address: endpoint.mac.clone().unwrap_or_default(),
        network_id: endpoint.network_id.clone(),
        // Docker uses an opaque ID. A container has one endpoint per network, so the container ID is
        // sufficient.
        endpoint_id: endpoint
            .address
            .map(|_| container.into())
            .unwrap_or_default(),
        gateway: address_or_empty(endpoint.gateway),
        ip_address: address_or_empty(endpoint.address),
        ip_prefix_len: endpoint.prefix,
        global_ipv6_address: address_or_empty(endpoint.ipv6.map(|ipv6| ipv6.address)),
        global_ipv6_prefix_len: endpoint.ipv6.map_or(0, |ipv6| ipv6.prefix),
        ipv6_gateway: address_or_empty(endpoint.ipv6.and_then(|ipv6| ipv6.gateway)),
        dns_names: endpoint.dns_names.clone(),
        orc_spec: extended.then(|| endpoint.spec.clone()),
        ..spec_to_wire(&endpoint.spec)
    }
}

/// The inverse of [`to_wire`] with `extended`.
pub(crate) fn from_wire(network: &str, settings: &EndpointSettings) -> Result<Endpoint> {
    let spec = settings
        .orc_spec
        .clone()
        .ok_or_else(|| Error::internal("the daemon's response has no endpoint spec"))?;
    Ok(Endpoint {
        spec,
        network_name: network.into(),
        network_id: settings.network_id.clone(),
        address: address(&settings.ip_address)?,
        prefix: settings.ip_prefix_len,
        gateway: address(&settings.gateway)?,
        ipv6: ipv6_endpoint(settings)?,
        mac: resources::non_empty(&settings.mac_address),
        dns_names: settings.dns_names.clone(),
    })
}

fn ipv6_endpoint(settings: &EndpointSettings) -> Result<Option<Ipv6Endpoint>> {
    let Some(global) = address(&settings.global_ipv6_address)? else {
        return Ok(None);
    };
    Ok(Some(Ipv6Endpoint {
        address: global,
        prefix: settings.global_ipv6_prefix_len,
        gateway: address(&settings.ipv6_gateway)?,
    }))
}

fn address_or_empty(address: Option<impl ToString>) -> String {
    address
        .map(|address| address.to_string())
        .unwrap_or_default()
}

fn address<A: FromStr>(text: &str) -> Result<Option<A>> {
    if text.is_empty() {
        return Ok(None);
    }
    text.parse().map(Some).map_err(|_| {
        Error::internal(format!(
            "invalid IP address or wrong address family: `{text}`"
        ))
    })
}

/// Parses the endpoints of a request, which are keyed by network. Rejects duplicate networks.
pub(crate) fn specs_from_wire(
    endpoints: &[(String, EndpointSettings)],
    warnings: &mut Vec<String>,
) -> Result<Vec<EndpointSpec>> {
    let mut seen = BTreeMap::new();
    let mut specs = Vec::new();
    for (network, settings) in endpoints {
        let spec = spec_from_wire(network, settings, warnings)?;
        if seen.insert(spec.network.clone(), ()).is_some() {
            return Err(Error::invalid(format!(
                "network {} is specified more than once",
                spec.network
            )));
        }
        specs.push(spec);
    }
    Ok(specs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spec_round_trips() {
        let spec = EndpointSpec {
            network: "front".into(),
            aliases: vec!["web".into()],
            ipv4: Some("172.20.0.9".parse().unwrap()),
            ipv6: Some("fd00::9".parse().unwrap()),
            link_local: vec!["169.254.0.9".parse().unwrap(), "fe80::9".parse().unwrap()],
            links: vec![Link {
                peer: "db".into(),
                alias: "base".into(),
            }],
            mac: Some("02:42:00:00:00:01".into()),
            gateway_priority: -3,
            interface: Some("lan0".into()),
            driver_options: [(
                ENDPOINT_SYSCTLS.into(),
                "net.ipv4.conf.IFNAME.forwarding=1".into(),
            )]
            .into(),
        };
        let mut warnings = Vec::new();
        let decoded = spec_from_wire("front", &spec_to_wire(&spec), &mut warnings).unwrap();
        assert_eq!((decoded, warnings.len()), (spec, 0));
    }

    #[test]
    fn errors_name_the_network() {
        let ipam = |change: fn(&mut EndpointIpam)| {
            let mut ipam = EndpointIpam::default();
            change(&mut ipam);
            EndpointSettings {
                ipam_config: Some(ipam),
                ..Default::default()
            }
        };
        for settings in [
            ipam(|ipam| ipam.ipv4_address = "::1".into()),
            ipam(|ipam| ipam.ipv6_address = "10.0.0.2".into()),
            ipam(|ipam| ipam.link_local_ips = vec!["nowhere".into()]),
        ] {
            let error = spec_from_wire("front", &settings, &mut Vec::new()).unwrap_err();
            assert!(error.to_string().contains("front"), "{error}");
        }
        let mut warnings = Vec::new();
        let settings = EndpointSettings {
            links: vec!["db".into(), "db:db".into(), "db:base".into()],
            driver_opts: [("x".to_string(), "y".to_string())].into(),
            ..Default::default()
        };
        let spec = spec_from_wire("default", &settings, &mut warnings).unwrap();
        assert_eq!(spec.network, "bridge");
        let links: Vec<_> = spec
            .links
            .iter()
            .map(|link| format!("{} as {}", link.peer, link.alias))
            .collect();
        assert_eq!(links, ["db as db", "db as db", "db as base"]);
        assert!(
            warnings[0].contains("`x`") && warnings.len() == 1,
            "{warnings:?}"
        );
    }
}
