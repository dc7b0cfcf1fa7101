//! Reports where `orc up` behaves differently on a cluster than on a single host, beyond what `stack deploy`
//! also reports. Does no I/O.

use std::net::Ipv4Addr;

use orc_base::{Error, Result};

use crate::lower::ports::bindings;
use crate::model::Project;
use crate::model::service::Service;
use crate::stack::model::Stack;
use crate::stack::position::unsupported;
use crate::stack::sidecars;

const ONE_INTERFACE: &str = "ignored: a task has one interface, which the cluster configures";

/// Warns about the harmless differences of a service, and returns an error for the others.
pub(super) fn check(project: &Project, service: &Service, stack: &mut Stack) -> Result<()> {
    add_warnings(project, service, stack);
    let mut errors = Vec::new();
    let mut reject =
        |key: &str, text: &str| errors.push(unsupported(project, &service.name, key, text));
    for (key, mode) in [("ipc", &service.ipc), ("uts", &service.uts)] {
        if mode.as_deref() == Some("host") {
            reject(
                key,
                "a cluster task cannot share this namespace with its node: remove it",
            );
        }
    }
    for (index, (binding, port)) in bindings(service)?.iter().zip(&service.ports).enumerate() {
        let key = format!("ports.{index}");
        match binding.host_ip.filter(|address| !address.is_unspecified()) {
            Some(address) if !address.is_loopback() => reject(
                &key,
                &format!(
                    "a cluster cannot publish a port on {address} only: use 127.0.0.1, or remove the address to publish it on all addresses of all nodes"
                ),
            ),
            Some(address) if address != Ipv4Addr::LOCALHOST => {
                stack.warn(&service.name, &key, "published on 127.0.0.1 of each node");
            }
            _ => {}
        }
        if port.mode.as_deref() == Some("host") && binding.host_ports.is_none() {
            stack.warn(
                &service.name,
                &key,
                "not published: `mode: host` requires `published` on a cluster",
            );
        }
    }
    Error::all(errors)
}

fn add_warnings(project: &Project, service: &Service, stack: &mut Stack) {
    let mode = service.network_mode.as_deref();
    let is_local_network =
        mode.is_some_and(|mode| !matches!(mode, "host" | "none") && !mode.contains(':'));
    let main = sidecars::main(project, service);
    let has_own_scale = main.name != service.name && main.replicas() != service.replicas();
    for (key, applies, text) in [
        (
            "container_name",
            service.container_name.is_some(),
            "on a cluster, only DNS and orc's commands know this name: the container is named after its task",
        ),
        ("mac_address", service.mac_address.is_some(), ONE_INTERFACE),
        (
            "network_mode",
            is_local_network,
            "a task cannot join a network of its node, and has no links without a network: use `networks`",
        ),
        (
            "network_mode",
            has_own_scale,
            "the service runs once in each task of the service whose network it shares",
        ),
    ] {
        if applies {
            stack.warn(&service.name, key, text);
        }
    }
    for resource in ["generic_resources", "pids"] {
        let path = [
            "services",
            &service.name,
            "deploy",
            "resources",
            "reservations",
            resource,
        ];
        if project.tree.at(&path).is_some() {
            stack.warn(
                &service.name,
                &path[2..].join("."),
                "ignored: the scheduler reserves only CPU and memory",
            );
        }
    }
    if service.use_api_socket {
        stack.warn_multi_node(
            &service.name,
            "use_api_socket",
            "the socket is that of the node that runs the task",
        );
    }
    for (network, endpoint) in &service.networks {
        let Some(endpoint) = endpoint else { continue };
        for (key, is_set) in [
            ("driver_opts", !endpoint.driver_opts.is_empty()),
            ("gw_priority", endpoint.gw_priority != 0),
            ("interface_name", endpoint.interface_name.is_some()),
            ("link_local_ips", !endpoint.link_local_ips.is_empty()),
            ("mac_address", endpoint.mac_address.is_some()),
            ("priority", endpoint.priority != 0),
        ] {
            if is_set {
                stack.warn(
                    &service.name,
                    &format!("networks.{network}.{key}"),
                    ONE_INTERFACE,
                );
            }
        }
    }
}

/// Warns about network settings that an overlay does not support.
pub(super) fn check_network(project: &Project, key: &str, stack: &mut Stack) {
    let network = &project.networks[key];
    if network.enable_ipv6 {
        stack.warnings.push(format!(
            "networks.{key}.enable_ipv6: ignored: service names on a cluster are IPv4 only"
        ));
    }
    if network.driver_opts.keys().any(|option| {
        ![
            "encrypted",
            orc_host::network::MTU,
            orc_host::network::OUTBOUND_OPTION,
        ]
        .contains(&option.as_str())
    }) {
        stack.warnings.push(format!(
            "networks.{key}.driver_opts: ignored: all networks of a cluster share one overlay"
        ));
    }
}
