//! Converts a Swarm service to Kubernetes objects. Performs no I/O.
//!
//! ```text
//! replicated ─▶ Deployment      global ─▶ DaemonSet       + Service NAME: its tasks, on any port
//! job        ─▶ Job             global job ─▶ DaemonSet   + Service NAME-published: ports on every node
//! ```
//!
//! Settings that a pod cannot express are stored in its extras. Settings that are ignored produce a warning.

pub mod check;
mod container;
pub mod export;
mod mounts;
pub mod placement;
pub mod platforms;
pub mod ports;
mod routes;
mod schedule;
pub mod strategy;
mod template;
pub mod warnings;

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::PodTemplateSpec;
use orc_base::{Error, Result};
use orc_host::container::RestartPolicy;
use orc_host::swarm::autoscale::{Autoscale, LABEL_PREFIX, TEXT_KEYS};
use orc_host::swarm::{Resolution, ServiceMode, ServiceSpec};
use orc_kube::Object;
use orc_kube::kinds::VIRTUAL_IP;
use orc_kube::names::{label_value, qualified};
use serde_json::{Map, Value, json};

use crate::identity::{Identity, short_name};
use crate::keys::{
    ALIASES, ID, INTERNAL_NETWORKS, ITERATION, NAME, NETWORK_ALIASES, NETWORKS, PORT_ADDRESSES,
    SERVICE,
};
use crate::lower::warnings::Warnings;
use crate::names::service_label;
use crate::references::References;

/// Counts in the Kubernetes API are `i32`.
const MAX_COUNT: u64 = i32::MAX as u64;

/// The result of lowering a service.
#[derive(Debug)]
pub struct Lowered {
    /// The workload first, then its Services.
    pub objects: Vec<Object>,
    /// Warnings about settings that were ignored or changed.
    pub warnings: Vec<String>,
}

/// Builds the objects of a service. Fails with `Invalid` or `Unsupported` for a bad spec, and `NotFound` for
/// a missing reference.
pub fn lower(spec: &ServiceSpec, identity: &Identity, references: &References) -> Result<Lowered> {
    let mut warnings = Warnings::default();
    let template = template::template(spec, identity, references, &mut warnings)?;
    check_autoscale(spec, &template)?;
    let mut workload = workload(spec, identity, &template);
    let mut objects = services(spec, identity, references, &mut warnings)?;
    routes::annotate(spec, references, &mut workload, &mut objects[0])?;
    schedule::annotate(spec, &mut workload)?;
    for key in TEXT_KEYS.map(|key| format!("{LABEL_PREFIX}{key}")) {
        if let Some(value) = spec.labels.get(&key) {
            workload.set(&["metadata", "annotations", &key], value.as_str());
        }
    }
    objects.insert(0, workload);
    Ok(Lowered {
        objects,
        warnings: warnings.into_messages(),
    })
}

/// Validates the autoscaling labels, which are copied to the Deployment for the autoscaler.
fn check_autoscale(spec: &ServiceSpec, template: &PodTemplateSpec) -> Result<()> {
    let Some(autoscale) = Autoscale::from_labels(&spec.labels)? else {
        return Ok(());
    };
    if !matches!(spec.mode, ServiceMode::Replicated(_)) {
        return Err(Error::invalid("only a replicated service can autoscale"));
    }
    let main = template
        .spec
        .as_ref()
        .and_then(|pod| pod.containers.first());
    // Each limit has a request.
    let requests = main.and_then(|main| main.resources.as_ref()?.requests.as_ref());
    let is_unknown = |name: &&str| requests.is_none_or(|all| !all.contains_key(*name));
    match autoscale.targets().map(|(name, _)| name).find(is_unknown) {
        Some(name) => Err(Error::invalid(format!(
            "autoscaling on {name} needs a {name} reservation or limit"
        ))),
        None => Ok(()),
    }
}

/// Creates an empty object with those of the service's labels that are valid in Kubernetes.
fn new_object(
    spec: &ServiceSpec,
    identity: &Identity,
    (api, kind): (&str, &str),
    name: &str,
) -> Object {
    let mut object = Object::new(api, kind, &identity.key.namespace, name);
    let valid = spec
        .labels
        .iter()
        .filter(|(key, value)| qualified(key).is_empty() && label_value(value).is_empty());
    let mut labels: Map<String, Value> = valid
        .map(|(key, value)| (key.clone(), value.as_str().into()))
        .collect();
    labels.insert(SERVICE.into(), service_label(&identity.name).into());
    if identity.is_hashed(spec) {
        object.set(&["metadata", "annotations", NAME], identity.name.as_str());
    }
    object.set(&["metadata", "labels"], labels);
    object
}

fn workload(spec: &ServiceSpec, identity: &Identity, template: &PodTemplateSpec) -> Object {
    let policy = spec.update.clone().unwrap_or_else(strategy::default_policy);
    let selector = json!({ "matchLabels": identity.selector });
    let min_ready_seconds = strategy::min_ready_seconds(&policy);
    let (kind, workload_spec) = match spec.mode {
        ServiceMode::Replicated(count) => {
            let workload_spec = json!({
                "replicas": count.min(MAX_COUNT),
                "selector": selector,
                "strategy": strategy::strategy(&policy),
                "minReadySeconds": min_ready_seconds,
                "progressDeadlineSeconds": min_ready_seconds + 600,
                "template": template,
            });
            (("apps/v1", "Deployment"), workload_spec)
        }
        ServiceMode::Global | ServiceMode::GlobalJob => {
            let workload_spec = json!({
                "selector": selector,
                "updateStrategy": strategy::strategy(&policy),
                "minReadySeconds": min_ready_seconds,
                "template": template,
            });
            (("apps/v1", "DaemonSet"), workload_spec)
        }
        ServiceMode::ReplicatedJob {
            concurrent,
            completions,
        } => {
            let workload_spec = job_spec(spec, template, concurrent, completions);
            (("batch/v1", "Job"), workload_spec)
        }
    };
    let name = identity.workload_name(kind.1 == "Job");
    let mut object = new_object(spec, identity, kind, &name);
    object.set(&["metadata", "annotations", ID], identity.id.as_str());
    if identity.iteration > 0 {
        ITERATION.set(&mut object, &identity.iteration);
    }
    object.set(&["spec"], workload_spec);
    object
}

/// The Job is indexed, so that each task has a slot and its own retry limit.
fn job_spec(
    spec: &ServiceSpec,
    template: &PodTemplateSpec,
    concurrent: u64,
    completions: u64,
) -> Value {
    let container = &spec.task.container;
    let limit = match container.restart {
        RestartPolicy::No => Some(0),
        RestartPolicy::OnFailure { max_retries } => max_retries.filter(|count| *count > 0),
        RestartPolicy::Always | RestartPolicy::UnlessStopped => None,
    };
    let max_attempts = container.restart_pace.max_attempts;
    let backoff_limit = limit
        .or(max_attempts.filter(|count| *count > 0))
        .map(u64::from);
    let total = completions.min(MAX_COUNT);
    let parallelism = match concurrent {
        0 => total,
        parallelism => parallelism.min(total),
    };
    json!({
        "completionMode": "Indexed",
        "completions": total,
        "parallelism": parallelism,
        "backoffLimitPerIndex": backoff_limit.unwrap_or(MAX_COUNT).min(MAX_COUNT),
        "template": template,
    })
}

/// Builds the headless Service for discovery and, if ports are published, the NodePort Service.
fn services(
    spec: &ServiceSpec,
    identity: &Identity,
    references: &References,
    warnings: &mut Warnings,
) -> Result<Vec<Object>> {
    let service = |name: &str, service_spec: Value| {
        let mut object = new_object(spec, identity, ("v1", "Service"), name);
        object.set(&["spec"], service_spec);
        object
    };
    let base_name = &identity.key.name;
    let mut headless = service(base_name, ports::headless_spec(&identity.selector));
    let networks = template::networks(spec, references)?;
    let internal = networks.keys().filter(|name| networks[*name]);
    let mut aliases = aliases(spec, references, warnings)?;
    if identity.is_hashed(spec) {
        let short = short_name(spec).to_ascii_lowercase();
        aliases.extend(
            networks
                .keys()
                .map(|network| (network.clone(), short.clone())),
        );
    }
    let network_aliases = aliases
        .iter()
        .map(|(network, alias)| format!("{network}={alias}"));
    if spec.resolution != Resolution::Dnsrr && !networks.is_empty() {
        headless.set(&["metadata", "annotations", VIRTUAL_IP], "");
    }
    for (key, names) in [
        (NETWORK_ALIASES, network_aliases.collect::<BTreeSet<_>>()),
        (
            ALIASES,
            aliases.iter().map(|(_, alias)| alias.clone()).collect(),
        ),
        (NETWORKS, networks.keys().cloned().collect()),
        (INTERNAL_NETWORKS, internal.cloned().collect()),
    ] {
        if !names.is_empty() {
            key.set(&mut headless, &Vec::from_iter(names));
        }
    }
    let mut objects = vec![headless];
    if let Some((service_spec, limited)) = ports::node_port_spec(spec, &identity.selector) {
        let mut published = service(&ports::published_service_name(base_name), service_spec);
        for (key, address) in PORT_ADDRESSES {
            if let Some(names) = limited.get(&address) {
                key.set(&mut published, names);
            }
        }
        objects.push(published);
    }
    Ok(objects)
}

/// Returns the valid aliases as pairs of network and alias.
fn aliases(
    spec: &ServiceSpec,
    references: &References,
    warnings: &mut Warnings,
) -> Result<Vec<(String, String)>> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    let mut pairs = Vec::new();
    for endpoint in &spec.task.container.networks {
        let network = &references.network(&endpoint.network)?.name;
        for alias in &endpoint.aliases {
            if !alias.is_empty() && alias.chars().all(is_allowed) {
                pairs.push((network.clone(), alias.to_ascii_lowercase()));
            } else {
                warnings.add(format!("ignoring invalid network alias {alias}"));
            }
        }
    }
    Ok(pairs)
}
