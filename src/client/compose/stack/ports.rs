//! Converts a service's ports to cluster ports, which are published on every node.

use orc_base::Result;
use orc_host::swarm::ServicePort;
use orc_notation::flags::service::split_range;

use crate::lower::ports::bindings;
use crate::model::service::Service;
use crate::stack::model::Semantics;

/// Returns the published ports, and calls `warn` for each difference from single-host behaviour.
pub(super) fn published(
    service: &Service,
    semantics: Semantics,
    warn: &mut dyn FnMut(&str, &str),
) -> Result<Vec<ServicePort>> {
    let mut all = Vec::new();
    let mut entries = Vec::new();
    for (binding, port) in bindings(service)?.into_iter().zip(&service.ports) {
        if semantics == Semantics::Swarm {
            entries.extend(split_range(&binding).map(|binding| (binding, port)));
        } else {
            entries.push((binding, port));
        }
    }
    for (binding, port) in entries {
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
        let port = ServicePort {
            protocol: binding.port.protocol,
            target: number,
            published,
            on_host,
            ..ServicePort::default()
        };
        all.push(port.on_address(binding.host_ip));
    }
    // The bindings of one port on several addresses become one that covers them all.
    let mut merged: Vec<ServicePort> = Vec::new();
    for port in all {
        let is_same = |other: &&mut ServicePort| {
            (other.protocol, other.published) == (port.protocol, port.published)
                && (**other == port
                    || port.published.is_some()
                        && (other.loopback != port.loopback
                            || (other.target, other.on_host) == (port.target, port.on_host)))
        };
        match merged.iter_mut().find(is_same) {
            None => merged.push(port),
            Some(other) if other.loopback => *other = port,
            Some(other) if !port.loopback && other.family != port.family => other.family = None,
            Some(_) => {}
        }
    }
    Ok(merged)
}
