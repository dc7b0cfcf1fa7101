//! Describes what a cluster service writes, for the rule of [`crate::plan::writers`]. Does no I/O.
//!
//! A cluster also replaces tasks by itself: in a rollback, a restart or a drain. So the order is a part of the spec.

use orc_host::container::Mount;
use orc_host::ingress::settings::ROUTE;
use orc_host::swarm::volumes::{is_local, local_volume};
use orc_host::swarm::{ONE_WRITER, STACK_IMAGE, ServiceMode, ServiceSpec};
use serde_json::Value;

use crate::model::Project;
use crate::plan::writers::Writes;
use crate::stack::compare::difference;
use crate::stack::volumes::containers;
use crate::state::usage::Usage;

/// The writable mounts of all containers of a service of `project`, without their writers.
pub fn usages(project: &str, spec: &ServiceSpec) -> Vec<Usage> {
    let prefix = format!("{project}_");
    let key = |name: &str| name.strip_prefix(&prefix).unwrap_or(name).to_owned();
    let mut all = Vec::new();
    for (name, task) in containers(spec) {
        // The task may have only the image's ID, and a sidecar has no label with its name.
        let label = spec.labels.get(STACK_IMAGE).filter(|_| *name == spec.name);
        let image = label.unwrap_or(&task.container.image);
        all.extend(Usage::of_mounts(&key(name), image, &task.container.mounts));
    }
    for usage in &mut all {
        usage.workload = key(&spec.name);
    }
    all
}

pub(super) fn writes(project: &Project, found: &[Usage], spec: &ServiceSpec) -> Writes {
    let mut writes = Writes::default();
    for usage in usages(&project.name, spec) {
        // The order must not change with the autoscaler's current count.
        let is_autoscaled = project
            .service(&usage.workload)
            .is_some_and(|service| service.autoscale.is_some());
        let is_replicated = is_autoscaled || matches!(spec.mode, ServiceMode::Replicated(2..));
        let is_global = spec.mode == ServiceMode::Global;
        let is_one_per_node = is_global || spec.task.max_per_node == 1;
        let is_local = match &usage.mount {
            Mount::Bind { .. } => !is_on_network(project, &usage),
            mount => local_volume(mount).is_some(),
        };
        let is_per_task = matches!(&usage.mount, Mount::Volume { name, .. } if name.contains(".Task.") || name.contains(".Node.") && is_one_per_node);
        let is_own = is_per_task || is_local && is_one_per_node;
        let is_shared = spec.mode.is_job() || (is_replicated || is_global) && !is_own;
        writes.add(project, found, &usage.service, &usage.mount, is_shared);
    }
    writes
}

/// Whether every node can write to the data, and nothing keeps two from doing so at once. A volume's driver does that itself.
fn is_on_network(project: &Project, usage: &Usage) -> bool {
    match &usage.mount {
        Mount::Bind { source, .. } => project
            .service(&usage.service)
            .is_some_and(|service| crate::record::data::is_shared(service, source)),
        Mount::Volume {
            driver, options, ..
        } => driver.is_empty() && !is_local(options),
        Mount::Image { .. } | Mount::Tmpfs { .. } => false,
    }
}

/// Keeps the cluster from replacing a task that an unreachable node may still run, if both would write to the same data.
pub(super) fn forbid_failover(project: &Project, writes: &Writes, spec: &mut ServiceSpec) {
    let is_at_risk = usages(&project.name, spec).iter().any(|usage| {
        let mut exclusive = writes.exclusive.iter();
        exclusive.any(|(target, _)| target == usage.mount.target()) && is_on_network(project, usage)
    });
    if is_at_risk && spec.is_compose() {
        spec.labels.insert(ONE_WRITER.into(), "true".into());
    }
}

/// Removes from a spec all that starts a task before the one that it replaces has stopped.
pub(super) fn stop_first(spec: &mut ServiceSpec) {
    for policy in spec.update.iter_mut().chain(&mut spec.rollback) {
        policy.start_first = false;
    }
    let Some(label) = spec.labels.get_mut(ROUTE) else {
        return;
    };
    let Ok(mut routes) = serde_json::from_str::<Value>(label) else {
        return;
    };
    let entries = match &mut routes {
        Value::Array(entries) => entries.as_mut_slice(),
        entry => std::slice::from_mut(entry),
    };
    let canaries = entries
        .iter_mut()
        .filter_map(|route| route.as_object_mut()?.remove("canary"));
    if canaries.count() > 0 {
        *label = routes.to_string();
    }
}

/// Whether two specs are equivalent, apart from the order in which their tasks are replaced.
pub fn is_same_but_for_order(existing: &ServiceSpec, desired: &ServiceSpec) -> bool {
    let (mut existing, mut desired) = (existing.clone(), desired.clone());
    stop_first(&mut existing);
    stop_first(&mut desired);
    difference(&existing, &desired).is_none()
}
