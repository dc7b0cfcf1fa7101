//! The Services and container ports of a Swarm service.
//!
//! As in Swarm, the service name resolves to its tasks on any port, through a headless Service. Published
//! ports get a separate NodePort Service, which is reachable on every node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use k8s_openapi::api::core::v1::ContainerPort;
use orc_host::network::Protocol;
use orc_host::swarm::{ServicePort, ServiceSpec};
use orc_kube::selector::Labels;
use serde_json::{Value, json};

use crate::lower::warnings::Warnings;

const MAX_SERVICE_NAME: usize = 63;
const PUBLISHED_SUFFIX: &str = "-published";

/// The name of the Service that holds the published ports.
pub fn published_service_name(service: &str) -> String {
    let stem: String = service
        .chars()
        .take(MAX_SERVICE_NAME - PUBLISHED_SUFFIX.len())
        .collect();
    format!("{}{PUBLISHED_SUFFIX}", stem.trim_end_matches('-'))
}

fn protocol_name(protocol: Protocol) -> String {
    protocol.to_string().to_uppercase()
}

/// The container's `ports`. Ports published in host mode get a `hostPort`.
pub(super) fn container_ports(spec: &ServiceSpec, warnings: &mut Warnings) -> Vec<ContainerPort> {
    let mut seen = BTreeSet::new();
    let mut ports = Vec::new();
    for port in &spec.ports {
        if port.on_host && port.published.is_none() {
            warnings.add(format!(
                "port {} is not published: host mode requires an explicit published port",
                port.target
            ));
        }
        let host_port = port.published.filter(|_| port.on_host);
        if !seen.insert((port.target, port.protocol, host_port, port.address())) {
            continue;
        }
        ports.push(ContainerPort {
            container_port: port.target.into(),
            protocol: Some(protocol_name(port.protocol)),
            host_port: host_port.map(i32::from),
            host_ip: host_port
                .and(port.address())
                .map(|address| address.to_string()),
            name: None,
        });
    }
    ports
}

/// The `spec` of the headless Service used for discovery.
pub(super) fn headless_spec(selector: &Labels) -> Value {
    json!({ "clusterIP": "None", "selector": selector })
}

/// Returns the `spec` of the NodePort Service and the names of the ports that are limited to each address, or
/// `None` if there are no ingress ports.
pub(super) fn node_port_spec(
    spec: &ServiceSpec,
    selector: &Labels,
) -> Option<(Value, BTreeMap<IpAddr, Vec<String>>)> {
    let (mut taken, mut limited) = (BTreeSet::new(), BTreeMap::<_, Vec<_>>::new());
    let mut ports = Vec::new();
    for port in spec.ports.iter().filter(|port| !port.on_host) {
        let value = service_port(port, &mut taken);
        if let Some(address) = port.address() {
            limited
                .entry(address)
                .or_default()
                .extend(value["name"].as_str().map(str::to_owned));
        }
        ports.push(value);
    }
    let value = json!({ "type": "NodePort", "selector": selector, "ports": ports });
    (!ports.is_empty()).then_some((value, limited))
}

/// The Service's `port` is the target port, unless an earlier port has taken that number.
fn service_port(port: &ServicePort, taken: &mut BTreeSet<(u16, Protocol)>) -> Value {
    let preferred = [Some(port.target), port.published].into_iter().flatten();
    let numbers = preferred.chain(1..=u16::MAX);
    let number = numbers
        .into_iter()
        .find(|number| taken.insert((*number, port.protocol)))
        .unwrap_or(port.target);
    let mut value = json!({
        "name": format!("{}-{number}", port.protocol),
        "port": number,
        "protocol": protocol_name(port.protocol),
        "targetPort": port.target,
    });
    if let Some(published) = port.published {
        value["nodePort"] = published.into();
    }
    value
}
