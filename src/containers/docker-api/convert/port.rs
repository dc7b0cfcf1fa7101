//! Converts port bindings and published ports to and from the Docker API's JSON.

use std::net::{IpAddr, Ipv4Addr};

use orc_base::{Context, Error, Result};
use orc_host::network::{Port, PortBinding, PublishedPort};
use orc_notation::port::host_ports;

use crate::wire::host_config as wire;
use crate::wire::json::Ordered;

/// Builds `HostConfig.PortBindings`.
pub(crate) fn bindings_to_wire(bindings: &[PortBinding]) -> Ordered<Vec<wire::PortBinding>> {
    Ordered::grouped(bindings.iter().map(|binding| {
        let host_binding = wire::PortBinding {
            host_ip: binding.host_ip.map(|ip| ip.to_string()).unwrap_or_default(),
            host_port: match binding.host_ports {
                None => String::new(),
                Some((first, last)) if first == last => first.to_string(),
                Some((first, last)) => format!("{first}-{last}"),
            },
        };
        (binding.port.to_string(), Some(host_binding))
    }))
}

/// The inverse of [`bindings_to_wire`].
pub(crate) fn bindings_from_wire(
    ports: &Ordered<Vec<wire::PortBinding>>,
) -> Result<Vec<PortBinding>> {
    let mut bindings = Vec::new();
    for (port, host_bindings) in &ports.0 {
        let port: Port = port.parse().context(|| "`HostConfig.PortBindings`")?;
        for host_binding in host_bindings {
            let binding = binding_from_wire(port, host_binding)
                .context(|| format!("`HostConfig.PortBindings` for {port}"))?;
            bindings.push(binding);
        }
    }
    Ok(bindings)
}

fn binding_from_wire(port: Port, host_binding: &wire::PortBinding) -> Result<PortBinding> {
    let host_ip = match host_binding.host_ip.as_str() {
        "" => None,
        text => Some(
            text.parse()
                .map_err(|_| Error::invalid(format!("`HostIp`: invalid IP address `{text}`")))?,
        ),
    };
    Ok(PortBinding {
        port,
        host_ip,
        host_ports: host_ports(&host_binding.host_port).context(|| "`HostPort`")?,
    })
}

/// Builds `NetworkSettings.Ports`. A port that is exposed but not published maps to `null`.
pub(crate) fn published_to_wire(
    published: &[PublishedPort],
    exposed: impl IntoIterator<Item = Port>,
) -> Ordered<Option<Vec<wire::PortBinding>>> {
    let published = published.iter().map(|port| {
        let host_binding = wire::PortBinding {
            host_ip: port.host_ip.to_string(),
            host_port: port.host_port.to_string(),
        };
        (port.port.to_string(), Some(host_binding))
    });
    let exposed = exposed.into_iter().map(|port| (port.to_string(), None));
    let ports = Ordered::grouped(published.chain(exposed)).0.into_iter();
    ports
        .map(|(port, host_bindings)| (port, (!host_bindings.is_empty()).then_some(host_bindings)))
        .collect()
}

/// The inverse of [`published_to_wire`]. Skips ports that are only exposed.
pub(crate) fn published_from_wire(
    ports: &Ordered<Option<Vec<wire::PortBinding>>>,
) -> Result<Vec<PublishedPort>> {
    let mut published = Vec::new();
    for (port, host_bindings) in &ports.0 {
        let port: Port = port.parse()?;
        for host_binding in host_bindings.iter().flatten() {
            let binding = binding_from_wire(port, host_binding)?;
            let Some((host_port, _)) = binding.host_ports else {
                continue;
            };
            published.push(PublishedPort {
                port,
                host_ip: binding.host_ip.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
                host_port,
            });
        }
    }
    Ok(published)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host_binding(ip: &str, port: &str) -> wire::PortBinding {
        wire::PortBinding {
            host_ip: ip.into(),
            host_port: port.into(),
        }
    }

    #[test]
    fn bindings_round_trip() {
        let ports: Ordered<Vec<wire::PortBinding>> = [
            (
                "80/tcp".to_string(),
                vec![host_binding("127.0.0.1", "8080"), host_binding("", "")],
            ),
            ("53/udp".to_string(), vec![host_binding("::1", "5300-5310")]),
        ]
        .into_iter()
        .collect();
        let bindings = bindings_from_wire(&ports).unwrap();
        assert_eq!(bindings.len(), 3);
        assert_eq!(bindings[2].host_ports, Some((5300, 5310)));
        assert_eq!(bindings_to_wire(&bindings), ports);
    }

    #[test]
    fn invalid_port_errors_name_the_member() {
        for (port, ip, host) in [
            ("80/tcp", "", "70000"),
            ("80/tcp", "", "9-8"),
            ("80/tcp", "localhost", "1"),
            ("0", "", "1"),
            ("80/sctp", "", "1"),
        ] {
            let ports = [(port.to_string(), vec![host_binding(ip, host)])]
                .into_iter()
                .collect();
            let text = bindings_from_wire(&ports).unwrap_err().to_string();
            assert!(text.contains("HostConfig.PortBindings"), "{text}");
        }
    }
}
