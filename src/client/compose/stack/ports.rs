//! Converts a service's ports to cluster ports, which are published on every node.

use orc_base::Result;
use orc_host::swarm::ServicePort;

use crate::lower::ports::bindings;
use crate::model::service::Service;

/// Returns the published ports, and calls `warn` for each difference from single-host behaviour.
pub(super) fn published(
    service: &Service,
    warn: &mut dyn FnMut(&str, &str),
) -> Result<Vec<ServicePort>> {
    let mut all = Vec::new();
    for (binding, port) in bindings(service)?.into_iter().zip(&service.ports) {
        let number = binding.port.number;
        let on_host = port.mode.as_deref() == Some("host");
        let loopback = binding.host_ip.is_some_and(|address| address.is_loopback());
        let is_anywhere = binding
            .host_ip
            .is_none_or(|address| address.is_unspecified());
        if !loopback && !is_anywhere {
            let text = format!("port {number} is published on all addresses of the nodes");
            warn("ports", &text);
        }
        let published = binding.host_ports.map(|(first, last)| {
            if first != last {
                let text = format!("only port {first} of the range {first}-{last} is published");
                warn("ports", &text);
            }
            first
        });
        all.push(ServicePort {
            protocol: binding.port.protocol,
            target: number,
            published,
            on_host,
            loopback,
            ..ServicePort::default()
        });
    }
    // A port published on all addresses already covers 127.0.0.1.
    let on_all_addresses: Vec<ServicePort> =
        all.iter().filter(|port| !port.loopback).cloned().collect();
    all.retain(|port| {
        let same = |other: &ServicePort| {
            (other.protocol, other.published) == (port.protocol, port.published)
        };
        !port.loopback || port.published.is_none() || !on_all_addresses.iter().any(same)
    });
    all.dedup();
    Ok(all)
}
