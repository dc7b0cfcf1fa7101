//! From objects of Kubernetes to a service of Swarm, for those that others made: pure.
//!
//! Says what Swarm has words for. The rest is not lost: an update compares services and carries over only
//! what differs (`merge`).

mod container;
mod mounts;
mod placement;

use std::net::IpAddr;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, ContainerPort, PodSpec, PodTemplateSpec};
use orc_host::container::{ContainerSpec, NamespaceMode, NetworkMode};
use orc_host::network::Protocol;
use orc_host::swarm::{
    Hooks, STACK, ServiceMode, ServicePort, ServiceSpec, Sidecar, TaskSpec, UpdatePolicy,
};
use orc_kube::Object;
use serde::Deserialize;
use serde_json::Value;

use crate::extras::Extras;
use crate::extras::variables::Variables;
use crate::keys::{ENDS, EXTRAS, FORCED, LOOPBACK, OF_TASKS, SERVICE};
use crate::names::{of_workload, stack_of};

/// The service that a workload and the Services before its pods are.
pub fn lift(workload: &Object, services: &[&Object]) -> ServiceSpec {
    let labels = workload.labels().into_iter();
    let mut labels: std::collections::BTreeMap<String, String> = labels
        .filter(|(key, _)| ![SERVICE, STACK].contains(key))
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect();
    if let Some(stack) = stack_of(workload) {
        labels.insert(STACK.to_owned(), stack);
    }
    let template = workload.at(&["spec", "template"]);
    let template = &template
        .and_then(|json| PodTemplateSpec::deserialize(json).ok())
        .unwrap_or_default();
    let task = task(template, workload.namespace());
    ServiceSpec {
        name: of_workload(workload),
        labels,
        ports: ports(template, services),
        mode: mode(workload, template),
        update: policy(workload),
        task,
        ..ServiceSpec::default()
    }
}

/// What a pod, or the template of one, runs.
pub fn task(pod: &PodTemplateSpec, namespace: &str) -> TaskSpec {
    let Some((spec, main)) = pod
        .spec
        .as_ref()
        .and_then(|spec| Some((spec, spec.containers.first()?)))
    else {
        return TaskSpec::default();
    };
    // Invalid extras count as none.
    let extras: Extras = annotation(pod, EXTRAS)
        .and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default();
    let labels = pod.metadata.as_ref().and_then(|meta| meta.labels.as_ref());
    let service = labels
        .and_then(|all| all.get(SERVICE).cloned())
        .unwrap_or_default();
    let beside = extras.beside.iter().filter_map(|own| {
        let container = spec.containers.iter().find(|one| one.name == own.of)?;
        let mut task = part(spec, container, &extras, namespace);
        if spec.share_process_namespace == Some(true) {
            task.container.pid = NamespaceMode::Container(service.clone());
        }
        task.container.network_mode = NetworkMode::Container(service.clone());
        let named = |container: &str| {
            let other = extras.about(container).and_then(|one| one.service.clone());
            other.unwrap_or_else(|| service.clone())
        };
        let after = own.after.iter();
        let after = after.map(|(container, healthy)| (named(container), *healthy));
        Some(Sidecar {
            name: own.service.clone()?,
            after: after.collect(),
            task,
        })
    });
    let (constraints, platforms) = placement::constraints(spec, !service.is_empty());
    TaskSpec {
        constraints,
        platforms,
        spread: placement::spread(spec),
        max_per_node: placement::most(spec),
        force_update: annotation(pod, FORCED)
            .and_then(|text| text.parse().ok())
            .unwrap_or(0),
        beside: beside.collect(),
        ..part(spec, main, &extras, namespace)
    }
}

/// One container of a pod.
fn part(pod: &PodSpec, own: &Container, extras: &Extras, namespace: &str) -> TaskSpec {
    let (mounts, secrets, configs) = mounts::mounts(pod, own, namespace);
    let mut container = container::container(pod, own);
    container.mounts = mounts;
    let hooks = add_extras(extras, &own.name, &mut container);
    TaskSpec {
        container,
        secrets,
        configs,
        reservation: container::amounts(
            own.resources.as_ref().and_then(|all| all.requests.as_ref()),
        ),
        hooks,
        ..TaskSpec::default()
    }
}

/// Adds what the pod has no words for; the answer is what no container has words for either.
fn add_extras(extras: &Extras, name: &str, container: &mut ContainerSpec) -> Hooks {
    let Some(own) = extras.about(name) else {
        return Hooks::default();
    };
    let mut whole = container.clone();
    if extras.add(name, &mut whole, &Variables::new()).is_ok() {
        whole.labels.retain(|key, _| !key.starts_with(OF_TASKS));
        whole.hostname = own.hostname.clone().or(whole.hostname);
        whole.domainname.clone_from(&own.domain);
        whole.extra_hosts.extend(own.extra_hosts.iter().cloned());
        whole.restart_pace = own.pace.unwrap_or_default();
        *container = whole;
    }
    own.hooks.clone()
}

fn mode(workload: &Object, template: &PodTemplateSpec) -> ServiceMode {
    let number = |field: &str, usual: u64| {
        let number = workload.number(&["spec", field]);
        number.map_or(usual, |number| u64::try_from(number).unwrap_or(0))
    };
    let ends = annotation(template, ENDS).is_some();
    match workload.kind() {
        "DaemonSet" if ends => ServiceMode::GlobalJob,
        "DaemonSet" => ServiceMode::Global,
        "Job" => {
            let concurrent = number("parallelism", 1);
            ServiceMode::ReplicatedJob {
                concurrent,
                completions: number("completions", concurrent.max(1)),
            }
        }
        _ => ServiceMode::Replicated(number("replicas", 1)),
    }
}

/// How its tasks are replaced; nothing for a job.
fn policy(workload: &Object) -> Option<UpdatePolicy> {
    let strategy = match workload.kind() {
        "Deployment" => workload.at(&["spec", "strategy"])?,
        "DaemonSet" => workload.at(&["spec", "updateStrategy"])?,
        _ => return None,
    };
    let rolling = &strategy["rollingUpdate"];
    let none = |value: &Value| value.is_null() || *value == 0 || *value == "0%";
    let surge = &rolling["maxSurge"];
    let start_first = !none(surge);
    let lot = if start_first {
        surge
    } else {
        &rolling["maxUnavailable"]
    };
    let pause = workload.number(&["spec", "minReadySeconds"]).unwrap_or(0);
    Some(UpdatePolicy {
        // A share of all has no word but "all".
        parallelism: lot.as_u64().unwrap_or(0),
        delay: Duration::from_secs(u64::try_from(pause).unwrap_or(0)),
        monitor: crate::lower::strategy::usual().monitor,
        start_first,
        ..UpdatePolicy::default()
    })
}

/// What is published: by Services on all nodes, and by the pods themselves on theirs.
fn ports(template: &PodTemplateSpec, services: &[&Object]) -> Vec<ServicePort> {
    let outer = services.iter().flat_map(|service| published(service));
    outer.chain(on_host(template)).collect()
}

/// The ports of its node that lead straight to a pod.
pub fn on_host(pod: &PodTemplateSpec) -> Vec<ServicePort> {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let ports = containers.flat_map(|one| one.ports.iter().flatten());
    let port = |port: &ContainerPort| {
        let published = u16::try_from(port.host_port?)
            .ok()
            .filter(|number| *number > 0)?;
        Some(ServicePort {
            protocol: protocol(port.protocol.as_deref())?,
            target: port.container_port.try_into().ok()?,
            published: Some(published),
            on_host: true,
            loopback: port.host_ip.as_deref().is_some_and(is_loopback),
            ..ServicePort::default()
        })
    };
    ports.filter_map(port).collect()
}

fn is_loopback(address: &str) -> bool {
    address.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// The ports of a Service that every node answers on.
pub fn published(service: &Object) -> Vec<ServicePort> {
    let loopback = service.annotation(LOOPBACK).unwrap_or_default();
    let loopback: Vec<&str> = loopback.split(',').collect();
    let ports = service.list(&["spec", "ports"]).iter();
    ports
        .filter_map(|port| {
            let published = number(&port["nodePort"]).filter(|number| *number > 0)?;
            Some(ServicePort {
                protocol: protocol(port["protocol"].as_str())?,
                // A port by its name is known to the pods alone.
                target: number(&port["targetPort"]).or_else(|| number(&port["port"]))?,
                published: Some(published),
                loopback: port["name"]
                    .as_str()
                    .is_some_and(|name| loopback.contains(&name)),
                ..ServicePort::default()
            })
        })
        .collect()
}

fn protocol(name: Option<&str>) -> Option<Protocol> {
    match name.unwrap_or_default() {
        "" => Some(Protocol::Tcp),
        word => word.parse().ok(),
    }
}

fn number(value: &Value) -> Option<u16> {
    value.as_u64().and_then(|number| u16::try_from(number).ok())
}

fn annotation<'p>(pod: &'p PodTemplateSpec, key: &str) -> Option<&'p str> {
    Some(pod.metadata.as_ref()?.annotations.as_ref()?.get(key)?)
}
