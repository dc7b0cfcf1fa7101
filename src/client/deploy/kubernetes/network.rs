//! The ports, Services and NetworkPolicies of an exported project.
//!
//! With a single network that is not internal, no policy is needed. Otherwise a pod accepts traffic from its
//! networks and on its published ports, and a pod with only internal networks reaches only those and DNS.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::Result;
use orc_compose::model::Project;
use orc_compose::model::service::Service;
use orc_host::swarm::{Resolution, ServiceSpec};
use orc_swarm::lower::warnings::Warnings;
use orc_swarm::names::dns_label;
use serde_json::{Value, json};

/// A port number and its protocol, in lower case.
type Port = (u16, String);

/// The ports of a service.
#[derive(Debug, Default)]
pub(super) struct Ports {
    /// Container ports, with the host port of those in `mode: host`.
    container: BTreeMap<Port, Option<u16>>,
    /// The container port behind each port of the load balancer.
    published: BTreeMap<Port, u16>,
}

impl Ports {
    pub(super) fn new(
        service: &Service,
        spec: &ServiceSpec,
        warnings: &mut Warnings,
    ) -> Result<Self> {
        let mut ports = Self::default();
        for text in &service.expose {
            // orc's own network has no SCTP, so its parser knows only TCP and UDP.
            let sctp = text.strip_suffix("/sctp");
            for port in orc_notation::port::parse_exposed(sctp.unwrap_or(text))? {
                let protocol = sctp.map_or(port.protocol.to_string(), |_| "sctp".into());
                ports.container.insert((port.number, protocol), None);
            }
        }
        for port in &spec.ports {
            let protocol = port.protocol.to_string();
            let host = ports
                .container
                .entry((port.target, protocol.clone()))
                .or_default();
            if port.on_host {
                *host = host.or(port.published);
            } else if port.loopback {
                let text = format!(
                    "port {} is bound to a loopback address, so it is not published: use `kubectl port-forward`",
                    port.target
                );
                warnings.add_for_service(&service.name, "ports", &text);
            } else {
                let number = port.published.unwrap_or(port.target);
                ports.published.insert((number, protocol), port.target);
            }
        }
        for port in (service.ports.iter()).filter(|port| port.protocol.as_deref() == Some("sctp")) {
            ports.container.insert((port.target, "sctp".into()), None);
            let number = port.published.as_ref().and_then(|text| text.parse().ok());
            let outside = (number.unwrap_or(port.target), "sctp".into());
            ports.published.insert(outside, port.target);
        }
        Ok(ports)
    }

    /// `ports` of the main container.
    pub(super) fn container_ports(&self) -> Vec<Value> {
        let entry = |(port, host): (&Port, &Option<u16>)| {
            let mut entry = port_entry(port, "containerPort");
            if let Some(host) = host {
                entry["hostPort"] = json!(host);
            }
            entry
        };
        self.container.iter().map(entry).collect()
    }

    /// `spec` of the Service that other pods use. Without known ports it is headless, so that all ports work.
    pub(super) fn internal_service(&self, spec: &ServiceSpec, selector: &Value) -> Value {
        let mut service = json!({ "selector": selector });
        if self.container.is_empty() || spec.resolution == Resolution::Dnsrr {
            service["clusterIP"] = "None".into();
        }
        if !self.container.is_empty() {
            service["ports"] = service_ports(self.container.keys().map(|port| (port, &port.0)));
        }
        service
    }

    /// `spec` of the Service for the published ports.
    pub(super) fn load_balancer(&self, selector: &Value) -> Option<Value> {
        let ports = service_ports(self.published.iter());
        let service = json!({ "type": "LoadBalancer", "selector": selector, "ports": ports });
        (!self.published.is_empty()).then_some(service)
    }

    /// `spec` of the policy that admits traffic to the published ports.
    pub(super) fn ingress_policy(&self, selector: &Value) -> Option<Value> {
        let published = (self.published.iter()).map(|((_, protocol), target)| (*target, protocol));
        let on_host = self.container.iter().filter(|(_, host)| host.is_some());
        let on_host = on_host.map(|((number, protocol), _)| (*number, protocol));
        let ports: BTreeSet<_> = published.chain(on_host).collect();
        let rule = |(port, protocol): &(u16, &String)| json!({ "port": port, "protocol": protocol.to_uppercase() });
        let rules: Vec<Value> = ports.iter().map(rule).collect();
        (!rules.is_empty()).then(|| policy(selector, "Ingress", &json!([{ "ports": rules }])))
    }
}

fn port_entry((number, protocol): &Port, field: &str) -> Value {
    json!({ "name": format!("{protocol}-{number}"), field: number, "protocol": protocol.to_uppercase() })
}

fn service_ports<'a>(ports: impl Iterator<Item = (&'a Port, &'a u16)>) -> Value {
    let entry = |(port, target)| {
        let mut entry = port_entry(port, "port");
        entry["targetPort"] = json!(target);
        entry
    };
    ports.map(entry).collect()
}

/// The networks that need a policy: either all networks in use, or none.
pub(super) fn isolated_networks(project: &Project) -> BTreeSet<&String> {
    let services = project.services.values();
    let mut used: BTreeSet<_> = services
        .flat_map(|service| service.networks.keys())
        .collect();
    if used.len() == 1 && !used.iter().any(|key| is_internal(project, key)) {
        used.clear();
    }
    used
}

fn is_internal(project: &Project, key: &str) -> bool {
    project
        .networks
        .get(key)
        .is_some_and(|network| network.internal)
}

/// The label that marks the pods of a network. A label name has at most 63 characters.
pub(super) fn member_label(network: &str) -> String {
    let label = format!("com.docker.compose.network.{}", dns_label(network));
    label[..label.len().min(63)]
        .trim_end_matches('-')
        .to_owned()
}

fn member_labels(network: &str) -> Value {
    json!({ "podSelector": { "matchLabels": { member_label(network): "true" } } })
}

fn policy(labels: &Value, direction: &str, rules: &Value) -> Value {
    json!({ "podSelector": { "matchLabels": labels }, "policyTypes": [direction], direction.to_lowercase(): rules })
}

/// `spec` of the policy that admits traffic between the pods of a network.
pub(super) fn network_policy(network: &str) -> Value {
    let rules = json!([{ "from": [member_labels(network)] }]);
    policy(&json!({ member_label(network): "true" }), "Ingress", &rules)
}

/// `spec` of the policy for a service whose networks are all internal.
pub(super) fn egress_policy(
    project: &Project,
    service: &Service,
    selector: &Value,
) -> Option<Value> {
    let networks = service.networks.keys();
    if service.networks.is_empty() || !networks.clone().all(|key| is_internal(project, key)) {
        return None;
    }
    let peers: Vec<Value> = networks.map(|key| member_labels(key)).collect();
    let dns = json!([{ "port": 53, "protocol": "UDP" }, { "port": 53, "protocol": "TCP" }]);
    let rules = json!([{ "to": peers }, { "to": [{ "namespaceSelector": {} }], "ports": dns }]);
    Some(policy(selector, "Egress", &rules))
}
