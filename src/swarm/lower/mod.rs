//! From a service of Swarm to objects of Kubernetes: pure.
//!
//! ```text
//! replicated ─▶ Deployment      global ─▶ DaemonSet       + Service NAME: its tasks, on any port
//! job        ─▶ Job             global job ─▶ DaemonSet   + Service NAME-published: ports on every node
//! ```
//!
//! What a pod has no words for goes into its extras, so nothing is lost; what is not done at all is said in
//! a sentence.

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
use orc_host::swarm::autoscale::Autoscale;
use orc_host::swarm::{Resolution, ServiceMode, ServiceSpec};
use orc_kube::Object;
use orc_kube::kinds::VIRTUAL_IP;
use orc_kube::names::{label_value, qualified};
use serde_json::{Map, Value, json};

use crate::identity::Identity;
use crate::keys::{ALIASES, ID, INTERNAL, ITERATION, LOOPBACK, NETWORK_ALIASES, NETWORKS, SERVICE};
use crate::lower::warnings::Warnings;
use crate::references::References;

/// As many as there can be of anything.
const MOST: u64 = i32::MAX as u64;

/// The objects of a service.
#[derive(Debug)]
pub struct Lowered {
    /// The workload first, then its Services.
    pub objects: Vec<Object>,
    /// What is not done as asked.
    pub warnings: Vec<String>,
}

/// Makes objects of a service. `Invalid`, `Unsupported` or `NotFound` when that cannot be.
pub fn lower(spec: &ServiceSpec, me: &Identity, known: &References) -> Result<Lowered> {
    let mut notes = Warnings::default();
    let template = template::template(spec, me, known, &mut notes)?;
    check_autoscale(spec, &template)?;
    let mut workload = workload(spec, me, &template);
    let mut objects = services(spec, me, known, &mut notes)?;
    routes::annotate(spec, known, &mut workload, &mut objects[0])?;
    schedule::annotate(spec, &mut workload)?;
    objects.insert(0, workload);
    Ok(Lowered {
        objects,
        warnings: notes.into_sentences(),
    })
}

/// The labels reach the Deployment, where a controller acts on them.
fn check_autoscale(spec: &ServiceSpec, template: &PodTemplateSpec) -> Result<()> {
    let Some(autoscale) = Autoscale::of(&spec.labels)? else {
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

/// An object of the service with the labels that an object can have.
fn object(spec: &ServiceSpec, me: &Identity, (api, kind): (&str, &str), name: &str) -> Object {
    let mut object = Object::new(api, kind, &me.place.namespace, name);
    let good = spec
        .labels
        .iter()
        .filter(|(key, value)| qualified(key).is_empty() && label_value(value).is_empty());
    let mut labels: Map<String, Value> = good
        .map(|(key, value)| (key.clone(), value.as_str().into()))
        .collect();
    labels.insert(SERVICE.into(), me.name.as_str().into());
    object.set(&["metadata", "labels"], labels);
    object
}

fn workload(spec: &ServiceSpec, me: &Identity, template: &PodTemplateSpec) -> Object {
    let policy = spec.update.clone().unwrap_or_else(strategy::usual);
    let selector = json!({ "matchLabels": me.selector });
    let pause = strategy::pause(&policy);
    let (kind, said) = match spec.mode {
        ServiceMode::Replicated(count) => {
            let said = json!({
                "replicas": count.min(MOST),
                "selector": selector,
                "strategy": strategy::strategy(&policy),
                "minReadySeconds": pause,
                "progressDeadlineSeconds": pause + 600,
                "template": template,
            });
            (("apps/v1", "Deployment"), said)
        }
        ServiceMode::Global | ServiceMode::GlobalJob => {
            let said = json!({
                "selector": selector,
                "updateStrategy": strategy::strategy(&policy),
                "minReadySeconds": pause,
                "template": template,
            });
            (("apps/v1", "DaemonSet"), said)
        }
        ServiceMode::ReplicatedJob {
            concurrent,
            completions,
        } => {
            let said = job(spec, template, concurrent, completions);
            (("batch/v1", "Job"), said)
        }
    };
    let name = me.workload(kind.1 == "Job");
    let mut object = object(spec, me, kind, &name);
    object.set(&["metadata", "annotations", ID], me.id.as_str());
    if me.iteration > 0 {
        let iteration = me.iteration.to_string();
        object.set(&["metadata", "annotations", ITERATION], iteration);
    }
    object.set(&["spec"], said);
    object
}

/// Each task has its number, and tries of its own.
fn job(spec: &ServiceSpec, template: &PodTemplateSpec, concurrent: u64, completions: u64) -> Value {
    let container = &spec.task.container;
    let limit = match container.restart {
        RestartPolicy::No => Some(0),
        RestartPolicy::OnFailure { max_retries } => max_retries.filter(|count| *count > 0),
        RestartPolicy::Always | RestartPolicy::UnlessStopped => None,
    };
    let pace = container.restart_pace.max_attempts;
    let tries = limit.or(pace.filter(|count| *count > 0)).map(u64::from);
    let all = completions.min(MOST);
    let lot = match concurrent {
        0 => all,
        lot => lot.min(all),
    };
    json!({
        "completionMode": "Indexed",
        "completions": all,
        "parallelism": lot,
        "backoffLimitPerIndex": tries.unwrap_or(MOST).min(MOST),
        "template": template,
    })
}

/// The names by which the tasks are found, and what is published.
fn services(
    spec: &ServiceSpec,
    me: &Identity,
    known: &References,
    notes: &mut Warnings,
) -> Result<Vec<Object>> {
    let service = |name: &str, said: Value| {
        let mut object = object(spec, me, ("v1", "Service"), name);
        object.set(&["spec"], said);
        object
    };
    let own = &me.place.name;
    let mut tasks = service(own, ports::inside(&me.selector));
    let networks = template::networks(spec, known)?;
    let internal = networks.keys().filter(|name| networks[*name]);
    let aliases = aliases(spec, known, notes)?;
    let placed = aliases
        .iter()
        .map(|(network, alias)| format!("{network}={alias}"));
    if spec.resolution != Resolution::Dnsrr && !networks.is_empty() {
        tasks.set(&["metadata", "annotations", VIRTUAL_IP], "");
    }
    for (mark, names) in [
        (NETWORK_ALIASES, placed.collect::<BTreeSet<_>>()),
        (
            ALIASES,
            aliases.iter().map(|(_, alias)| alias.clone()).collect(),
        ),
        (NETWORKS, networks.keys().cloned().collect()),
        (INTERNAL, internal.cloned().collect()),
    ] {
        if !names.is_empty() {
            let names: Vec<String> = names.into_iter().collect();
            tasks.set(&["metadata", "annotations", mark], names.join(","));
        }
    }
    let mut all = vec![tasks];
    if let Some((said, loopback)) = ports::outside(spec, &me.selector) {
        let mut front = service(&ports::published(own), said);
        if !loopback.is_empty() {
            front.set(&["metadata", "annotations", LOOPBACK], loopback.join(","));
        }
        all.push(front);
    }
    Ok(all)
}

/// Further names of the tasks, each with its network.
fn aliases(
    spec: &ServiceSpec,
    known: &References,
    notes: &mut Warnings,
) -> Result<Vec<(String, String)>> {
    let inner = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    let mut all = Vec::new();
    for place in &spec.task.container.networks {
        let network = &known.network(&place.network)?.name;
        for alias in &place.aliases {
            if !alias.is_empty() && alias.chars().all(inner) {
                all.push((network.clone(), alias.to_ascii_lowercase()));
            } else {
                notes.say(format!("ignoring invalid network alias {alias}"));
            }
        }
    }
    Ok(all)
}
