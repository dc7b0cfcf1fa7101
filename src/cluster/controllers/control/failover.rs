//! Decides whether the pods of an unresponsive node may be replaced.
//!
//! Such a node usually still runs its containers, and evicting a pod stops them when it returns. So a pod is
//! evicted only if another node can run its replacement, and if two copies may run meanwhile.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::pods::is_at_most_one;
use orc_reconcile::{pods, slots};
use orc_scheduler::volume::placement::pod_info_with_volumes;
use orc_scheduler::{Assignments, PodInfo, decide};
use orc_swarm::keys::DRAINED;

pub(super) const NOT_READY: &str = "node.kubernetes.io/not-ready";
pub(super) const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

/// The UIDs of the candidates whose replacements could all be scheduled together.
pub(super) fn movable_pods(cache: &Cache, candidates: &[&Pod]) -> BTreeSet<String> {
    let candidates = candidates
        .iter()
        .filter(|pod| !is_at_most_one(cache, pod) && !has_fixed_node(cache, pod));
    let pod_infos: Vec<PodInfo> = candidates
        .filter_map(|pod| pod_info_with_volumes(cache, pod).ok())
        .collect();
    if pod_infos.is_empty() {
        return BTreeSet::new();
    }
    let mut assignments = Assignments::from_cache(cache);
    pod_infos
        .iter()
        .for_each(|pod_info| assignments.remove_pod(&pod_info.uid));
    // The replacements of recently evicted pods are placed first.
    let pending = cache
        .pods
        .all()
        .filter(|pod| pods::node(pod).is_none() && pods::is_active(pod));
    decide(
        &mut assignments,
        pending
            .filter_map(|pod| pod_info_with_volumes(cache, pod).ok())
            .collect(),
        0,
    );
    let placed = decide(&mut assignments, pod_infos, 0).into_iter();
    let placed = placed.filter(|placement| placement.outcome.is_ok());
    placed
        .map(|placement| placement.pod_info.uid.clone())
        .collect()
}

/// Whether the pod's template has a `nodeName`, which bypasses the scheduler.
pub(super) fn has_fixed_node(cache: &Cache, pod: &Pod) -> bool {
    let node = || {
        let (owner, namespace) = (pod.controller()?, pod.namespace());
        let name = &owner.name;
        let template = match owner.kind.as_str() {
            "StatefulSet" => {
                &cache
                    .stateful_sets
                    .get(namespace, name)?
                    .spec
                    .as_ref()?
                    .template
            }
            "DaemonSet" => {
                &cache
                    .daemon_sets
                    .get(namespace, name)?
                    .spec
                    .as_ref()?
                    .template
            }
            "Job" => &cache.jobs.get(namespace, name)?.spec.as_ref()?.template,
            _ => {
                let set = cache.replica_sets.get(namespace, name);
                let set = set.or_else(|| cache.replication_controllers.get(namespace, name))?;
                set.spec.as_ref()?.template.as_ref()?
            }
        };
        template.spec.as_ref()?.node_name.as_ref()
    };
    node().is_some_and(|name| !name.is_empty())
}

/// The uid of the Deployment, or else of the controller, that a pod belongs to.
fn workload_uid<'w>(cache: &'w Cache, pod: &'w Pod) -> Option<&'w str> {
    let owner = &pod.controller()?.uid;
    let parent = || cache.metadata(cache.find_by_uid(owner)?)?.controller();
    Some(parent().map_or(owner, |parent| &parent.uid))
}

/// Why an at-most-one pod cannot be scheduled yet: an earlier copy may still be running.
pub(crate) fn running_predecessor(cache: &Cache, pod: &Pod) -> Option<String> {
    let owner_uid = workload_uid(cache, pod).filter(|_| is_at_most_one(cache, pod))?;
    let node = cache
        .pods
        .in_namespace(pod.namespace())
        .filter(|other| other.is_terminating() && !pods::is_terminated(other))
        .filter(|other| {
            slots::pod_slot(other) == slots::pod_slot(pod)
                && workload_uid(cache, other) == Some(owner_uid)
        })
        .find_map(|other| pods::node(other))?;
    Some(format!(
        "waiting for the previous task to stop on node {node}"
    ))
}

/// The value of [`orc_swarm::keys::MOVED_FROM`] for the next pod in a slot, if its predecessor was evicted.
pub(super) fn moved_from(cache: &Cache, terminated: &[&Arc<Pod>], slot: u64) -> Option<String> {
    let earlier = terminated.iter().filter(|pod| {
        (pod.is_terminating() || pods::is_relocating(pod)) && slots::pod_slot(pod) == slot
    });
    let name = pods::node(earlier.max_by_key(|pod| pod.created())?)?;
    let taints = cache.nodes.get("", name)?.spec.as_ref()?.taints.as_ref()?;
    let taint = taints.iter().find(|taint| taint.effect == "NoExecute")?;
    Some(match taint.key.as_str() {
        UNREACHABLE => format!("{name} stopped responding"),
        NOT_READY => format!("{name} was not ready"),
        DRAINED => format!("{name} was drained"),
        key => format!("{name} was tainted with {key}"),
    })
}
