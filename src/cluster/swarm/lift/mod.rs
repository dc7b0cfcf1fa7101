//! Converts Kubernetes workloads, including those that orc did not create, to Swarm services. Performs no
//! I/O.
//!
//! Only fields with a Swarm equivalent are converted. The others survive an update, which compares the old
//! and new service and patches only the differences (`merge`).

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
use orc_kube::annotation::or_warn;
use serde::Deserialize;
use serde_json::Value;

use crate::extras::Extras;
use crate::extras::variables::Variables;
use crate::keys::{EXTRAS, FORCE_UPDATE, MAY_EXIT, PORT_ADDRESSES, SERVICE, TASK_LABEL_PREFIX};
use crate::names::{service_name, stack_of};

/// Builds the service spec from a workload and the Services that select its pods.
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
        name: service_name(workload),
        labels,
        ports: ports(template, services),
        mode: mode(workload, template),
        update: update_policy(workload),
        task,
        ..ServiceSpec::default()
    }
}

/// Converts a pod or pod template to a task spec.
pub fn task(pod: &PodTemplateSpec, namespace: &str) -> TaskSpec {
    let Some((spec, main)) = pod
        .spec
        .as_ref()
        .and_then(|spec| Some((spec, spec.containers.first()?)))
    else {
        return TaskSpec::default();
    };
    let extras = or_warn(Extras::KEY.parse(annotation(pod, EXTRAS))).unwrap_or_default();
    let service = pod
        .metadata
        .as_ref()
        .and_then(crate::names::service_of)
        .unwrap_or_default()
        .to_owned();
    let sidecars = extras.sidecars.iter().filter_map(|sidecar| {
        let container = spec
            .containers
            .iter()
            .find(|item| item.name == sidecar.container_name)?;
        let mut task = container_task(spec, container, &extras, namespace);
        if spec.share_process_namespace == Some(true) {
            task.container.pid = NamespaceMode::Container(service.clone());
        }
        task.container.network_mode = NetworkMode::Container(service.clone());
        let service_name = |container: &str| {
            let other = extras
                .for_container(container)
                .and_then(|item| item.service.clone());
            other.unwrap_or_else(|| service.clone())
        };
        let depends_on = sidecar.depends_on.iter();
        let depends_on = depends_on.map(|(container, healthy)| (service_name(container), *healthy));
        Some(Sidecar {
            name: sidecar.service.clone()?,
            after: depends_on.collect(),
            task,
        })
    });
    let (constraints, platforms) = placement::constraints(spec, !service.is_empty());
    TaskSpec {
        constraints,
        platforms,
        spread: placement::spread(spec),
        max_per_node: placement::max_per_node(spec),
        force_update: or_warn(FORCE_UPDATE.parse(annotation(pod, FORCE_UPDATE.name))).unwrap_or(0),
        sidecars: sidecars.collect(),
        ..container_task(spec, main, &extras, namespace)
    }
}

/// Converts one container of a pod.
fn container_task(
    pod: &PodSpec,
    pod_container: &Container,
    extras: &Extras,
    namespace: &str,
) -> TaskSpec {
    let (mounts, secrets, configs) = mounts::mounts(pod, pod_container, namespace);
    let mut container = container::container(pod, pod_container);
    container.mounts = mounts;
    let hooks = add_extras(extras, &pod_container.name, &mut container);
    TaskSpec {
        container,
        secrets,
        configs,
        reservation: container::resources(
            pod_container
                .resources
                .as_ref()
                .and_then(|all| all.requests.as_ref()),
        ),
        hooks,
        ..TaskSpec::default()
    }
}

/// Applies the extras to `container`. Returns the hooks, which a container spec has no field for.
fn add_extras(extras: &Extras, name: &str, container: &mut ContainerSpec) -> Hooks {
    let Some(container_extras) = extras.for_container(name) else {
        return Hooks::default();
    };
    let mut merged = container.clone();
    if extras
        .apply_to_container(name, &mut merged, &Variables::new())
        .is_ok()
    {
        merged
            .labels
            .retain(|key, _| !key.starts_with(TASK_LABEL_PREFIX));
        merged.hostname = container_extras.hostname.clone().or(merged.hostname);
        merged.domainname.clone_from(&container_extras.domain);
        merged
            .extra_hosts
            .extend(container_extras.extra_hosts.iter().cloned());
        merged.restart_pace = container_extras.restart_timing.unwrap_or_default();
        *container = merged;
    }
    container_extras.hooks.clone()
}

fn mode(workload: &Object, template: &PodTemplateSpec) -> ServiceMode {
    let number = |field: &str, default: u64| {
        let number = workload.number(&["spec", field]);
        number.map_or(default, |number| u64::try_from(number).unwrap_or(0))
    };
    let may_exit = annotation(template, MAY_EXIT).is_some();
    match workload.kind() {
        "DaemonSet" if may_exit => ServiceMode::GlobalJob,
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

/// Converts the workload's update strategy. Returns `None` for a Job.
fn update_policy(workload: &Object) -> Option<UpdatePolicy> {
    let strategy = match workload.kind() {
        "Deployment" => workload.at(&["spec", "strategy"])?,
        "DaemonSet" => workload.at(&["spec", "updateStrategy"])?,
        _ => return None,
    };
    let rolling = &strategy["rollingUpdate"];
    let is_zero = |value: &Value| value.is_null() || *value == 0 || *value == "0%";
    let surge = &rolling["maxSurge"];
    let start_first = !is_zero(surge);
    let batch_size = if start_first {
        surge
    } else {
        &rolling["maxUnavailable"]
    };
    let min_ready_seconds = workload.number(&["spec", "minReadySeconds"]).unwrap_or(0);
    Some(UpdatePolicy {
        // Swarm has no percentages, so they become 0, which means all tasks at once.
        parallelism: batch_size.as_u64().unwrap_or(0),
        delay: Duration::from_secs(u64::try_from(min_ready_seconds).unwrap_or(0)),
        monitor: crate::lower::strategy::default_policy().monitor,
        start_first,
        ..UpdatePolicy::default()
    })
}

/// The ingress ports of the Services, followed by the host ports of the pod.
fn ports(template: &PodTemplateSpec, services: &[&Object]) -> Vec<ServicePort> {
    let ingress_ports = services.iter().flat_map(|service| published_ports(service));
    ingress_ports.chain(host_ports(template)).collect()
}

/// The ports that a pod publishes with `hostPort`.
pub fn host_ports(pod: &PodTemplateSpec) -> Vec<ServicePort> {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let ports = containers.flat_map(|item| item.ports.iter().flatten());
    let port = |port: &ContainerPort| {
        let published = u16::try_from(port.host_port?)
            .ok()
            .filter(|number| *number > 0)?;
        Some(
            ServicePort {
                protocol: protocol(port.protocol.as_deref())?,
                target: port.container_port.try_into().ok()?,
                published: Some(published),
                on_host: true,
                ..ServicePort::default()
            }
            .on_address(
                port.host_ip
                    .as_deref()
                    .and_then(|address| address.parse().ok()),
            ),
        )
    };
    ports.filter_map(port).collect()
}

/// The node ports of a Service.
pub fn published_ports(service: &Object) -> Vec<ServicePort> {
    let address = |name: &str| -> Option<IpAddr> {
        PORT_ADDRESSES.into_iter().find_map(|(key, address)| {
            key.items(service)
                .any(|item| item == name)
                .then_some(address)
        })
    };
    let ports = service.list(&["spec", "ports"]).iter();
    ports
        .filter_map(|port| {
            let published = port_number(&port["nodePort"]).filter(|number| *number > 0)?;
            Some(
                ServicePort {
                    protocol: protocol(port["protocol"].as_str())?,
                    // A named `targetPort` can be resolved only from the pods, so fall back to `port`.
                    target: port_number(&port["targetPort"])
                        .or_else(|| port_number(&port["port"]))?,
                    published: Some(published),
                    ..ServicePort::default()
                }
                .on_address(port["name"].as_str().and_then(address)),
            )
        })
        .collect()
}

fn protocol(name: Option<&str>) -> Option<Protocol> {
    match name.unwrap_or_default() {
        "" => Some(Protocol::Tcp),
        name => name.parse().ok(),
    }
}

fn port_number(value: &Value) -> Option<u16> {
    value.as_u64().and_then(|number| u16::try_from(number).ok())
}

fn annotation<'p>(pod: &'p PodTemplateSpec, key: &str) -> Option<&'p str> {
    Some(pod.metadata.as_ref()?.annotations.as_ref()?.get(key)?)
}
