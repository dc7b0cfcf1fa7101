//! How a service is reached: by its name, and from outside.
//!
//! Its name stands for the addresses of its tasks, on any port, as tasks of Swarm find each other; what is
//! published has a Service of its own, whose ports every node answers on.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use k8s_openapi::api::core::v1::ContainerPort;
use orc_host::network::Protocol;
use orc_host::swarm::{ServicePort, ServiceSpec};
use orc_kube::selector::Labels;
use serde_json::{Value, json};

use crate::lower::warnings::Warnings;

/// The longest name of a Service, and what that of published ports ends in.
const LONGEST: usize = 63;
const PUBLISHED: &str = "-published";

/// What the Service of a service's published ports is called.
pub fn published(service: &str) -> String {
    let own: String = service.chars().take(LONGEST - PUBLISHED.len()).collect();
    format!("{}{PUBLISHED}", own.trim_end_matches('-'))
}

/// `TCP` or `UDP`.
fn upper(protocol: Protocol) -> String {
    protocol.to_string().to_uppercase()
}

/// `ports` of the container: the node's own ports lead straight to it.
pub(super) fn of_container(spec: &ServiceSpec, notes: &mut Warnings) -> Vec<ContainerPort> {
    let mut seen = BTreeSet::new();
    let mut all = Vec::new();
    for port in &spec.ports {
        if port.on_host && port.published.is_none() {
            notes.say(format!(
                "port {} is not published: host mode requires an explicit published port",
                port.target
            ));
        }
        let on_node = port.published.filter(|_| port.on_host);
        if !seen.insert((port.target, port.protocol, on_node, port.loopback)) {
            continue;
        }
        all.push(ContainerPort {
            container_port: port.target.into(),
            protocol: Some(upper(port.protocol)),
            host_port: on_node.map(i32::from),
            host_ip: (on_node.is_some() && port.loopback).then(|| Ipv4Addr::LOCALHOST.to_string()),
            name: None,
        });
    }
    all
}

/// `spec` of the Service by which others find the tasks.
pub(super) fn inside(selector: &Labels) -> Value {
    json!({ "clusterIP": "None", "selector": selector })
}

/// `spec` of the Service by which the world reaches them, and the names of its ports that are for programs of
/// the nodes alone; `None` when nothing is published.
pub(super) fn outside(spec: &ServiceSpec, selector: &Labels) -> Option<(Value, Vec<String>)> {
    let (mut taken, mut loopback) = (BTreeSet::new(), Vec::new());
    let mut ports = Vec::new();
    for port in spec.ports.iter().filter(|port| !port.on_host) {
        let said = outer(port, &mut taken);
        if port.loopback {
            loopback.extend(said["name"].as_str().map(str::to_owned));
        }
        ports.push(said);
    }
    let said = json!({ "type": "NodePort", "selector": selector, "ports": ports });
    (!ports.is_empty()).then_some((said, loopback))
}

/// The port has the task's number at the cluster's address, too, unless another has taken that.
fn outer(port: &ServicePort, taken: &mut BTreeSet<(u16, Protocol)>) -> Value {
    let wishes = [Some(port.target), port.published].into_iter().flatten();
    let numbers = wishes.chain(1..=u16::MAX);
    let number = numbers
        .into_iter()
        .find(|number| taken.insert((*number, port.protocol)))
        .unwrap_or(port.target);
    let mut said = json!({
        "name": format!("{}-{number}", port.protocol),
        "port": number,
        "protocol": upper(port.protocol),
        "targetPort": port.target,
    });
    if let Some(published) = port.published {
        said["nodePort"] = published.into();
    }
    said
}
