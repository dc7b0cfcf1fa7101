//! Published and exposed ports of a service.

use std::collections::BTreeSet;

use orc_base::Result;
use orc_host::network::{Port, PortBinding, Protocol};
use orc_notation::port;

use crate::model::service::Service;

/// Returns the published ports.
pub(crate) fn bindings(service: &Service) -> Result<Vec<PortBinding>> {
    service
        .ports
        .iter()
        .map(|port| {
            let host_ip = port.host_ip.as_deref().filter(|text| !text.is_empty());
            Ok(PortBinding {
                port: Port {
                    number: port.target,
                    protocol: protocol(port.protocol.as_deref())?,
                },
                host_ip: host_ip.map(port::host_ip).transpose()?,
                host_ports: port::host_ports(port.published.as_deref().unwrap_or_default())?,
            })
        })
        .collect()
}

/// Returns the exposed ports: `expose` plus the targets of `ports`.
pub(crate) fn exposed(service: &Service) -> Result<BTreeSet<Port>> {
    let mut all = BTreeSet::new();
    for text in &service.expose {
        all.extend(port::parse_exposed(text)?);
    }
    for binding in bindings(service)? {
        all.insert(binding.port);
    }
    Ok(all)
}

fn protocol(text: Option<&str>) -> Result<Protocol> {
    text.filter(|text| !text.is_empty())
        .map_or(Ok(Protocol::Tcp), str::parse)
}
