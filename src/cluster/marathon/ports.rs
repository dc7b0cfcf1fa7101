//! An app's ports.
//!
//! All pods of a Deployment have the same spec, so a task cannot get a random host port. It gets a network
//! namespace instead, and a random node port stands in for the host port, unless Marathon-LB would restrict access
//! to it. A service port is only metadata.

use k8s_openapi::api::core::v1::ServicePort;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::app::{App, Protocol};
use crate::container::PodBuilder;
use crate::input::Invalid;

/// A task that leaves the choice to Marathon listens on this port plus the port's index.
const FIRST_DYNAMIC_PORT: u16 = 10000;

pub struct Port<'a> {
    pub name: Option<&'a str>,
    /// Where the task listens.
    pub container: u16,
    /// A fixed host port.
    pub host: Option<u16>,
    /// The service port, unless the app leaves its choice to Marathon.
    pub service: Option<u16>,
    /// Whether a node port stands in for a random host port.
    is_published: bool,
    /// The label that keeps it from being published.
    closed_by: Option<&'a str>,
    protocols: &'static [&'static str],
}

pub fn ports(app: &App) -> Vec<Port<'_>> {
    let definitions = app.port_definitions.iter().flatten().map(|definition| {
        let host = Some(definition.port).filter(|port| app.require_ports && *port != 0);
        Port {
            name: definition.name.as_deref(),
            container: host.unwrap_or(0),
            host,
            service: Some(definition.port).filter(|port| *port != 0),
            is_published: host.is_none(),
            closed_by: None,
            protocols: protocols(definition.protocol),
        }
    });
    let mappings = app.container.port_mappings.iter().flatten().map(|mapping| {
        let host = mapping.host_port.filter(|port| *port != 0);
        Port {
            name: mapping.name.as_deref(),
            container: mapping.container_port,
            host,
            service: Some(mapping.service_port).filter(|port| *port != 0),
            is_published: mapping.host_port == Some(0),
            closed_by: None,
            protocols: protocols(mapping.protocol),
        }
    });
    let mut all = Vec::from_iter(definitions.chain(mappings));
    for (port, dynamic) in all
        .iter_mut()
        .zip(FIRST_DYNAMIC_PORT..=u16::MAX)
        .filter(|(port, _)| port.container == 0)
    {
        port.container = port.host.unwrap_or(dynamic);
    }
    for (index, port) in all.iter_mut().enumerate() {
        port.closed_by = restriction(app, index).filter(|_| port.is_published);
        port.is_published &= port.closed_by.is_none();
    }
    all
}

/// The label with which Marathon-LB restricts access to the port with this index.
fn restriction(app: &App, index: usize) -> Option<&str> {
    let settings = [
        "AUTH",
        "BACKEND_NETWORK_ALLOWED_ACL",
        "HTTP_BACKEND_NETWORK_ALLOWED_ACL",
        "BIND_ADDR",
        "ENABLED",
        "GROUP",
    ];
    settings.into_iter().find_map(|setting| {
        let names = [
            format!("HAPROXY_{index}_{setting}"),
            format!("HAPROXY_{setting}"),
        ];
        let (name, value) = names
            .iter()
            .find_map(|name| app.labels.get_key_value(name))?;
        let has_group = |group: &str| {
            value
                .split(',')
                .any(|item| item.trim().eq_ignore_ascii_case(group))
        };
        let restricts = match setting {
            "BIND_ADDR" => !matches!(value.as_str(), "" | "*" | "0.0.0.0" | "::"),
            "ENABLED" => !matches!(
                value.to_ascii_lowercase().as_str(),
                "true" | "t" | "yes" | "y"
            ),
            "GROUP" => has_group("internal") && !has_group("external"),
            _ => !value.is_empty(),
        };
        restricts.then_some(name.as_str())
    })
}

fn protocols(protocol: Protocol) -> &'static [&'static str] {
    match protocol {
        Protocol::Tcp => &["tcp"],
        Protocol::Udp => &["udp"],
        Protocol::Both => &["tcp", "udp"],
    }
}

/// Sets the pod's network, its ports and their variables.
pub(crate) fn configure(builder: &mut PodBuilder, app: &App, ports: &[Port<'_>]) {
    if app.port_definitions.is_some() && ports.iter().all(|port| port.host.is_some()) {
        builder.use_host_network();
    } else if app.port_definitions.is_some() {
        builder.warnings.push(Invalid::new(
            "networks",
            "host mode with random ports is not supported, so each task gets its own network: listen on $PORT0, or list the ports in portDefinitions and set requirePorts",
        ));
    }
    if ports.iter().any(|port| port.is_published) {
        let field = if app.port_definitions.is_some() {
            "portDefinitions"
        } else {
            "container.portMappings"
        };
        builder.warnings.push(Invalid::new(
            field,
            "a random host port is the same on every node, and the label HAPROXY_GROUP=internal closes it",
        ));
    }
    let mut numbers = Vec::new();
    for (index, port) in ports.iter().enumerate() {
        if let Some(label) = port.closed_by {
            let message = format!(
                "cannot be enforced, so the host port stays closed: inside the cluster, connect to {}:{}",
                app.id.object_name(),
                port.container
            );
            builder
                .warnings
                .push(Invalid::new(format!("labels.{label}"), message));
        }
        for protocol in port.protocols {
            builder.port(port.container, port.host, protocol);
        }
        let number = port.host.unwrap_or(port.container).to_string();
        let named = port
            .name
            .map(|name| format!("PORT_{}", name.to_ascii_uppercase()));
        for variable in [format!("PORT{index}"), format!("PORT_{}", port.container)]
            .into_iter()
            .chain(named)
        {
            builder.env(&variable, &number);
        }
        numbers.push(number);
    }
    if let Some(first) = numbers.first() {
        builder.env("PORT", first);
        builder.env("PORTS", &numbers.join(","));
    }
}

/// The node ports that stand in for random host ports. Their names end in the port's index.
pub(crate) fn node_ports(ports: &[Port<'_>]) -> Vec<ServicePort> {
    let mut all = Vec::new();
    for (index, port) in ports.iter().enumerate() {
        if !port.is_published {
            continue;
        }
        all.extend(port.protocols.iter().map(|protocol| ServicePort {
            name: Some(format!("{protocol}-{index}")),
            protocol: Some(protocol.to_ascii_uppercase()),
            port: port.container.into(),
            target_port: Some(IntOrString::Int(port.container.into())),
            node_port: None,
            app_protocol: None,
        }));
    }
    all
}
