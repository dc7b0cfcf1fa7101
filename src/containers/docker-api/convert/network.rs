//! Converts networks to and from the Docker API's JSON.

use std::collections::BTreeMap;
use std::net::IpAddr;

use orc_base::subnet::split_cidr;
use orc_base::{Context, Error, Result};
pub(crate) use orc_host::network::cluster::OVERLAY;
use orc_host::network::{AddressPool, Network, NetworkEndpoint, NetworkSpec, options_of};

use crate::convert::resources;
use crate::convert::unsupported::{self, Section};
use crate::wire::network as wire;

/// The output of `docker network inspect`.
pub(crate) fn to_wire(network: &Network) -> wire::Network {
    let spec = &network.spec;
    wire::Network {
        name: spec.name.clone(),
        id: network.id.clone(),
        created: network.created.to_string(),
        scope: scope(network).into(),
        driver: match spec.driver.as_str() {
            "" => "bridge".into(),
            driver => driver.into(),
        },
        enable_ipv4: true,
        enable_ipv6: spec.ipv6,
        ipam: ipam_to_wire(spec),
        internal: spec.internal,
        attachable: spec.attachable,
        containers: network
            .endpoints
            .iter()
            .map(|endpoint| (endpoint.container.clone(), endpoint_to_wire(endpoint)))
            .collect(),
        options: spec.options.clone(),
        labels: spec.labels.clone(),
        ..Default::default()
    }
}

pub(crate) fn scope(network: &Network) -> &'static str {
    match network.spec.driver.as_str() {
        OVERLAY => "swarm",
        _ => "local",
    }
}

/// The inverse of [`to_wire`].
pub(crate) fn from_wire(network: &wire::Network) -> Result<Network> {
    let convert = || -> Result<Network> {
        Ok(Network {
            id: network.id.clone(),
            spec: NetworkSpec {
                name: network.name.clone(),
                driver: network.driver.clone(),
                options: network.options.clone(),
                labels: network.labels.clone(),
                internal: network.internal,
                attachable: network.attachable,
                ipv6: network.enable_ipv6,
                ipam_options: network.ipam.options.clone(),
                ipam: ipam_from_wire(&network.ipam)?,
            },
            created: network.created.parse()?,
            endpoints: network
                .containers
                .0
                .iter()
                .map(|(container, endpoint)| endpoint_from_wire(container, endpoint))
                .collect::<Result<_>>()?,
        })
    };
    convert()
        .map_err(|error| error.with_kind(orc_base::Kind::Internal))
        .context(|| format!("read network {}", network.id))
}

/// The body of a network create request.
pub(crate) fn create_body(spec: &NetworkSpec) -> wire::CreateBody {
    wire::CreateBody {
        name: spec.name.clone(),
        driver: spec.driver.clone(),
        enable_ipv6: Some(spec.ipv6),
        ipam: Some(ipam_to_wire(spec)),
        internal: spec.internal,
        attachable: spec.attachable,
        options: spec.options.clone(),
        labels: spec.labels.clone(),
        ..Default::default()
    }
}

pub(crate) fn is_overlay(create_body: &wire::CreateBody) -> bool {
    create_body.driver == OVERLAY
}

/// Converts a create request for an overlay network. Also returns warnings about ignored settings.
pub(crate) fn overlay_spec(create_body: &wire::CreateBody) -> Result<(NetworkSpec, Vec<String>)> {
    let mut warnings = Vec::new();
    unsupported::check(Section::Network, &create_body.other, &mut warnings)?;
    reject_unsupported(create_body, create_body.scope == "local")?;
    // Stored only so that clients read back what they asked for.
    let ipam = create_body.ipam.clone().unwrap_or_default();
    let ipv6 = create_body.enable_ipv6.unwrap_or(false);
    if ipv6 {
        warnings.push("`EnableIPv6` was ignored: Swarm services are IPv4 only".into());
    }
    if !ipam.config.is_empty() {
        warnings.push(
            "`IPAM` was ignored: task addresses are allocated from each node's subnet".into(),
        );
    }
    for option in create_body
        .options
        .keys()
        .filter(|option| *option != "encrypted")
    {
        warnings.push(format!(
            "network option `{}` is not supported and was ignored",
            unsupported::printable(option)
        ));
    }
    let spec = NetworkSpec {
        name: create_body.name.clone(),
        driver: OVERLAY.into(),
        options: create_body.options.clone(),
        labels: create_body.labels.clone(),
        internal: create_body.internal,
        attachable: create_body.attachable,
        ipv6,
        ipam: ipam_from_wire(&ipam)?,
        ipam_options: ipam.options.filter(|options| !options.is_empty()),
    };
    Ok((spec, warnings))
}

/// Rejects the members that no network driver supports.
fn reject_unsupported(create_body: &wire::CreateBody, is_wrong_scope: bool) -> Result<()> {
    let config_from = create_body
        .config_from
        .as_ref()
        .is_some_and(|from| !from.network.is_empty());
    for (member, set) in [
        ("Scope", is_wrong_scope),
        ("Ingress", create_body.ingress),
        ("ConfigOnly", create_body.config_only),
        ("ConfigFrom", config_from),
        ("EnableIPv4", create_body.enable_ipv4 == Some(false)),
    ] {
        if set {
            return Err(Error::unsupported(format!(
                "`{member}` is not supported for networks: omit it"
            )));
        }
    }
    Ok(())
}

/// Converts a create request for a local network. Also returns warnings about ignored settings.
pub(crate) fn spec(create_body: &wire::CreateBody) -> Result<(NetworkSpec, Vec<String>)> {
    let mut warnings = Vec::new();
    unsupported::check(Section::Network, &create_body.other, &mut warnings)?;
    reject_unsupported(
        create_body,
        !matches!(create_body.scope.as_str(), "" | "local"),
    )?;
    let default_ipam = wire::Ipam::default();
    let ipam = create_body.ipam.as_ref().unwrap_or(&default_ipam);
    if !matches!(ipam.driver.as_str(), "" | "default") {
        return Err(Error::unsupported(
            "`IPAM.Driver`: only the default driver is supported",
        ));
    }
    let unknown = |option: &&String| !options_of(&create_body.driver).contains(&option.as_str());
    for option in create_body.options.keys().filter(unknown) {
        warnings.push(format!(
            "network option `{option}` is not supported and was ignored"
        ));
    }
    let spec = NetworkSpec {
        name: create_body.name.clone(),
        driver: create_body.driver.clone(),
        options: create_body.options.clone(),
        labels: create_body.labels.clone(),
        internal: create_body.internal,
        attachable: create_body.attachable,
        ipv6: create_body.enable_ipv6.unwrap_or(false),
        ipam_options: ipam.options.clone(),
        ipam: ipam_from_wire(ipam)?,
    };
    Ok((spec, warnings))
}

fn ipam_to_wire(spec: &NetworkSpec) -> wire::Ipam {
    let addresses = |addresses: &BTreeMap<String, IpAddr>| {
        addresses
            .iter()
            .map(|(name, address)| (name.clone(), address.to_string()))
            .collect()
    };
    wire::Ipam {
        driver: "default".into(),
        options: spec.ipam_options.clone(),
        config: spec
            .ipam
            .iter()
            .map(|pool| wire::IpamConfig {
                subnet: pool.subnet.clone().unwrap_or_default(),
                ip_range: pool.ip_range.clone().unwrap_or_default(),
                gateway: pool
                    .gateway
                    .map(|address| address.to_string())
                    .unwrap_or_default(),
                auxiliary_addresses: addresses(&pool.reserved),
            })
            .collect(),
    }
}

fn ipam_from_wire(ipam: &wire::Ipam) -> Result<Vec<AddressPool>> {
    let pool = |config: &wire::IpamConfig| -> Result<AddressPool> {
        Ok(AddressPool {
            subnet: resources::non_empty(&config.subnet),
            ip_range: resources::non_empty(&config.ip_range),
            gateway: match config.gateway.as_str() {
                "" => None,
                text => Some(parse_address("Gateway", text)?),
            },
            reserved: config
                .auxiliary_addresses
                .iter()
                .map(|(name, text)| Ok((name.clone(), parse_address("AuxiliaryAddresses", text)?)))
                .collect::<Result<_>>()?,
        })
    };
    ipam.config.iter().map(pool).collect()
}

fn parse_address(member: &str, text: &str) -> Result<IpAddr> {
    text.parse().map_err(|_| {
        Error::invalid(format!(
            "`IPAM.Config.{member}`: invalid IP address `{text}`"
        ))
    })
}

fn endpoint_to_wire(endpoint: &NetworkEndpoint) -> wire::NetworkContainer {
    wire::NetworkContainer {
        name: endpoint.name.clone(),
        endpoint_id: endpoint.container.clone(),
        mac_address: endpoint.mac.clone(),
        ipv4_address: format!("{}/{}", endpoint.address, endpoint.prefix),
        ipv6_address: endpoint
            .ipv6
            .map(|(address, prefix)| format!("{address}/{prefix}"))
            .unwrap_or_default(),
    }
}

fn endpoint_from_wire(container: &str, wire: &wire::NetworkContainer) -> Result<NetworkEndpoint> {
    let (address, prefix) = parse_cidr(&wire.ipv4_address)?;
    let ipv6 = match wire.ipv6_address.as_str() {
        "" => None,
        text => Some(parse_cidr(text)?),
    };
    Ok(NetworkEndpoint {
        container: container.into(),
        name: wire.name.clone(),
        address,
        prefix,
        ipv6,
        mac: wire.mac_address.clone(),
    })
}

/// Parses an address with a prefix length, such as `172.20.0.2/16`.
fn parse_cidr<A: std::str::FromStr>(text: &str) -> Result<(A, u8)> {
    split_cidr(text).ok_or_else(|| Error::internal(format!("invalid CIDR address `{text}`")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spec_round_trips() {
        let original = NetworkSpec {
            name: "front".into(),
            driver: "bridge".into(),
            options: [(
                "com.docker.network.driver.mtu".to_string(),
                "1400".to_string(),
            )]
            .into(),
            labels: [("a".to_string(), "b".to_string())].into(),
            internal: true,
            attachable: true,
            ipv6: true,
            ipam_options: Some(BTreeMap::new()),
            ipam: vec![AddressPool {
                subnet: Some("172.20.0.0/16".into()),
                ip_range: Some("172.20.5.0/24".into()),
                gateway: Some("172.20.0.1".parse().unwrap()),
                reserved: [("router".to_string(), "172.20.0.9".parse().unwrap())].into(),
            }],
        };
        assert_eq!(spec(&create_body(&original)).unwrap(), (original, vec![]));
    }

    #[test]
    fn endpoints_round_trip() {
        let endpoint = NetworkEndpoint {
            container: "ab".into(),
            name: "web".into(),
            address: "172.20.0.2".parse().unwrap(),
            prefix: 16,
            ipv6: Some(("fd00::2".parse().unwrap(), 64)),
            mac: "02:42:ac:14:00:02".into(),
        };
        let mut wire = endpoint_to_wire(&endpoint);
        assert_eq!(wire.ipv6_address, "fd00::2/64");
        assert_eq!(endpoint_from_wire("ab", &wire).unwrap(), endpoint);
        wire.ipv6_address = "fd00::2".into();
        assert!(endpoint_from_wire("ab", &wire).is_err());
    }

    #[test]
    fn unknown_options_warn() {
        let create_body: wire::CreateBody = serde_json::from_str(
            r#"{"Name":"n","Options":{"com.docker.network.driver.mtu":"1400","parent":"eth0"}}"#,
        )
        .unwrap();
        let (_, warnings) = spec(&create_body).unwrap();
        assert_eq!(
            warnings,
            ["network option `parent` is not supported and was ignored"]
        );
    }

    #[test]
    fn overlay_create_requests() {
        let read = |members: &str| {
            let text = format!(r#"{{"Name":"n","Driver":"overlay"{members}}}"#);
            let create_body: wire::CreateBody = serde_json::from_str(&text).unwrap();
            assert!(is_overlay(&create_body));
            overlay_spec(&create_body)
        };
        let (spec, warnings) =
            read(r#","Attachable":true,"Internal":true,"Scope":"swarm""#).unwrap();
        assert_eq!(spec.driver, "overlay");
        assert!(spec.attachable && spec.internal && warnings.is_empty());
        let (_, warnings) = read(r#","IPAM":{"Config":[{"Subnet":"10.0.0.0/24"}]}"#).unwrap();
        assert!(warnings[0].contains("IPAM"), "{warnings:?}");
        assert!(read(r#","Options":{"encrypted":""}"#).unwrap().1.is_empty());
        let error = read(r#","Scope":"local""#).unwrap_err().to_string();
        assert!(error.contains("Scope"), "{error}");
    }

    #[test]
    fn errors_name_the_unsupported_member() {
        let error_for = |text: &str| {
            let create_body: wire::CreateBody = serde_json::from_str(text).unwrap();
            spec(&create_body).unwrap_err().to_string()
        };
        assert!(error_for(r#"{"Ingress":true}"#).contains("Ingress"));
        assert!(error_for(r#"{"Scope":"swarm"}"#).contains("Scope"));
        assert!(error_for(r#"{"EnableIPv4":false}"#).contains("EnableIPv4"));
        assert!(error_for(r#"{"IPAM":{"Driver":"dhcp"}}"#).contains("IPAM"));
        assert!(error_for(r#"{"IPAM":{"Config":[{"Gateway":"x"}]}}"#).contains("Gateway"));
    }
}
