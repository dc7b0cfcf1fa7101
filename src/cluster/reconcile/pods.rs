//! Pod predicates and accessors that the controllers share, and the creation of a pod from a template.

use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use orc_base::Time;
use orc_host::swarm::ONE_WRITER;
use serde_json::{Value, json};
use std::time::Duration;

use crate::cache::Cache;
use crate::object::{ResourceExt, from_kube};
use crate::reference::Ref;
use orc_swarm::keys::{MAY_EXIT, RELOCATING};

/// The `status.reason` of a pod that its node stopped to free memory or disk space.
pub const EVICTED: &str = "Evicted";

/// `status.phase`, or empty if it is not set yet.
pub fn phase(pod: &Pod) -> &str {
    let status = pod.status.as_ref();
    status.and_then(|s| s.phase.as_deref()).unwrap_or_default()
}

/// Whether the phase is `Succeeded` or `Failed`.
pub fn is_terminated(pod: &Pod) -> bool {
    matches!(phase(pod), "Succeeded" | "Failed")
}

pub fn is_evicted(pod: &Pod) -> bool {
    is_terminated(pod) && pod.status.as_ref().and_then(|s| s.reason.as_deref()) == Some(EVICTED)
}

/// Whether the pod is neither terminated nor being deleted.
pub fn is_active(pod: &Pod) -> bool {
    !is_terminated(pod) && !pod.is_terminating()
}

/// Whether the pod has terminated but still counts as a replica: its restart policy allows it to exit, and it
/// was not evicted.
pub fn is_retained(pod: &Pod) -> bool {
    let reason = pod.status.as_ref().and_then(|s| s.reason.as_deref());
    is_terminated(pod)
        && !pod.is_terminating()
        && pod.annotations().contains_key(MAY_EXIT)
        && reason.is_none_or(str::is_empty)
}

/// Whether the pod is retained and has succeeded, which counts as available.
pub fn is_retained_success(pod: &Pod) -> bool {
    is_retained(pod) && phase(pod) == "Succeeded"
}

/// Whether the pod is serving only until its replacement on another node is available.
pub fn is_relocating(pod: &Pod) -> bool {
    RELOCATING.is_set(pod)
}

pub fn node(pod: &Pod) -> Option<&str> {
    let name = pod.spec.as_ref()?.node_name.as_deref()?;
    (!name.is_empty()).then_some(name)
}

/// When the pod became ready. `None` if it is not ready.
pub fn ready_since(pod: &Pod) -> Option<Time> {
    let conditions = pod.status.as_ref()?.conditions.as_ref()?;
    let ready = conditions.iter().find(|c| c.type_ == "Ready")?;
    let since = ready.last_transition_time.as_ref();
    (ready.status == "True").then(|| since.map_or(Time::EPOCH, from_kube))
}

pub fn is_ready(pod: &Pod) -> bool {
    ready_since(pod).is_some()
}

/// Like [`ready_since`], but an [early probe](orc_swarm::keys::EARLY_PROBE) does not count.
pub fn proven_since(pod: &Pod) -> Option<Time> {
    let mut conditions = pod.status.as_ref()?.conditions.iter().flatten();
    let is_early = conditions.any(|c| c.reason.as_deref() == Some(orc_swarm::keys::EARLY_PROBE));
    ready_since(pod).filter(|_| !is_early)
}

/// When the pod counts as available under `minReadySeconds`. `None` if it is not ready.
pub fn available_at(pod: &Pod, min_ready_s: i32) -> Option<Time> {
    let min_ready = Duration::from_secs(u64::try_from(min_ready_s).unwrap_or(0));
    proven_since(pod).map(|since| match min_ready.is_zero() {
        true => Time::EPOCH,
        false => since.plus(min_ready),
    })
}

/// The total restart count of its containers.
pub fn restart_count(pod: &Pod) -> i32 {
    let statuses = pod.status.as_ref();
    let statuses = statuses.and_then(|s| s.container_statuses.as_ref());
    statuses
        .into_iter()
        .flatten()
        .map(|c| c.restart_count)
        .sum()
}

/// The sort key for scaling down: the smallest is deleted first. As in Kubernetes, the order is unscheduled,
/// not running, not ready, lowest deletion cost, most siblings on the node, most recently ready, most
/// restarts, newest.
pub fn deletion_rank(pod: &Pod, siblings_on_node: usize) -> impl Ord + use<> {
    let progress = match phase(pod) {
        "Running" => 2,
        "Unknown" => 1,
        _ => 0,
    };
    let cost = pod
        .annotations()
        .get("controller.kubernetes.io/pod-deletion-cost");
    let cost = cost.and_then(|cost| cost.parse::<i32>().ok()).unwrap_or(0);
    let ready = ready_since(pod);
    (
        node(pod).is_some(),
        progress,
        ready.is_some(),
        cost,
        std::cmp::Reverse(siblings_on_node),
        std::cmp::Reverse(ready),
        std::cmp::Reverse(restart_count(pod)),
        std::cmp::Reverse(pod.created()),
        pod.name().to_owned(),
    )
}

/// When the pod's last container exited, or its creation time if that is unknown.
pub fn finished_at(pod: &Pod) -> Time {
    let statuses = pod
        .status
        .as_ref()
        .and_then(|s| s.container_statuses.as_ref());
    let times = statuses.into_iter().flatten().filter_map(|container| {
        let terminated = container.state.as_ref()?.terminated.as_ref()?;
        terminated.finished_at.as_ref().map(from_kube)
    });
    times.max().unwrap_or_else(|| pod.created())
}

/// Builds a pod from a template, with its name and owner reference.
pub fn from_template(
    template: &PodTemplateSpec,
    target: &Ref,
    generate_name: &str,
    owner: &Value,
) -> Value {
    let empty = Default::default();
    let meta = template.metadata.as_ref().unwrap_or(&empty);
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": target.name,
            "generateName": generate_name,
            "namespace": target.namespace,
            "labels": meta.labels.clone().unwrap_or_default(),
            "annotations": meta.annotations.clone().unwrap_or_default(),
            "finalizers": meta.finalizers.clone().unwrap_or_default(),
            "ownerReferences": [owner],
        },
        "spec": template.spec,
    })
}

pub fn named_port(pod: &Pod, name: &str, protocol: &str) -> Option<i32> {
    let spec = pod.spec.as_ref()?;
    let init = spec.init_containers.iter().flatten();
    let sidecars = init.filter(|container| container.restart_policy.as_deref() == Some("Always"));
    let containers = spec.containers.iter().chain(sidecars);
    let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
    let found = ports.find(|port| {
        port.name.as_deref() == Some(name) && port.protocol.as_deref().unwrap_or("TCP") == protocol
    })?;
    Some(found.container_port)
}

/// The node that a pod is pinned to by its affinity.
pub fn target_node(pod: &Pod) -> Option<&str> {
    let affinity = pod
        .spec
        .as_ref()?
        .affinity
        .as_ref()?
        .node_affinity
        .as_ref()?;
    let required = affinity
        .required_during_scheduling_ignored_during_execution
        .as_ref()?;
    let term = required.node_selector_terms.first()?;
    let fields = term.match_fields.as_ref()?;
    let field = fields.iter().find(|field| field.key == "metadata.name")?;
    field.values.as_ref()?.first().map(String::as_str)
}

/// Whether its replacement must wait until it is known to have stopped.
pub fn is_at_most_one(cache: &Cache, pod: &Pod) -> bool {
    // In doubt, no second pod starts.
    !matches!(
        orc_swarm::keys::AT_MOST_ONE.get(pod),
        Ok(None | Some(false))
    ) || is_only_writer(cache, pod)
}

/// Whether its service has the label [`ONE_WRITER`].
pub fn is_only_writer(cache: &Cache, pod: &Pod) -> bool {
    let namespace = pod.namespace();
    pod.controller()
        .and_then(|owner| cache.replica_sets.get(namespace, &owner.name))
        .and_then(|set| cache.deployments.get(namespace, &set.controller()?.name))
        .is_some_and(|deployment| deployment.labels().contains_key(ONE_WRITER))
}
