//! Schedules tasks onto the nodes that hold their data. Performs no I/O.
//!
//! A task runs only on a node that has its volumes. A volume that no node has is created where its first task
//! is scheduled, and recorded in the transaction that binds the pod.

use std::borrow::Cow;

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use orc_host::container::Mount;
use orc_host::swarm::volumes::{VolumeState, local_volume};
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::Action;
use orc_reconcile::pods;
use orc_reconcile::predicates::matches_node_affinity;
use orc_reconcile::volume::inventory::is_unconfirmed;
use orc_reconcile::volume::mounts::{self, Sharing, VolumeUse};
use orc_reconcile::volume::record::{self, MovePhase, NodeStatus, VolumeRecord};
use orc_reconcile::volume::restore::{describe_conflict, newer_copy};
use orc_reconcile::volume::{claims, paths, service_claims};
use orc_swarm::keys::SLOT;

use crate::PodInfo;
use crate::volume::claim_placement;

/// A pod's scheduling requirements including its volumes, or the reason why it must wait.
pub fn pod_info_with_volumes(cache: &Cache, pod: &Pod) -> Result<PodInfo, String> {
    let mut pod_info = PodInfo::new(pod);
    // The replacement of a scheduled pod gets its own ephemeral volumes.
    let mut pod = Cow::Borrowed(pod);
    if pods::node(&pod).is_some() && claims::volumes(&pod).any(|volume| volume.ephemeral.is_some())
    {
        let volumes = pod
            .to_mut()
            .spec
            .iter_mut()
            .flat_map(|spec| &mut spec.volumes);
        volumes.for_each(|volumes| volumes.retain(|volume| volume.ephemeral.is_none()));
    }
    constrain(cache, &pod, &mut pod_info).map(|()| pod_info)
}

/// Restricts `pod_info` to the nodes that hold the pod's volumes.
pub fn constrain(cache: &Cache, pod: &Pod, pod_info: &mut PodInfo) -> Result<(), String> {
    let Some(spec) = &pod.spec else {
        return Ok(());
    };
    for mount in mounts::extras_mounts(pod) {
        service_claims::check(cache, pod.namespace(), &mount).map_err(|error| error.to_string())?;
    }
    for used in mounts::pod_volumes(cache, pod) {
        let copies = VolumeRecord::copies_of(cache, &used.volume);
        let moves: orc_base::Result<Vec<_>> = copies.iter().map(|copy| copy.move_lease()).collect();
        let mut moves = moves
            .map_err(|error| error.to_string())?
            .into_iter()
            .flatten();
        let stopped = moves.find(|lease| lease.phase != MovePhase::Copying);
        if let Some(lease) = stopped.filter(|_| used.sharing != Sharing::PerNode) {
            return Err(format!(
                "volume {} is being moved to node {}",
                used.volume, lease.to
            ));
        }
        let sources = sources(cache, &used, spec)?;
        // For a pod that uses a claim, tolerations decide whether it runs on a cordoned or unready node.
        if used.sharing == Sharing::Claim && !sources.iter().any(|copy| copy.is_lost(cache)) {
            continue;
        }
        if sources.is_empty()
            && used.sharing != Sharing::PerNode
            && let Some(node) = unconfirmed_node(cache)
        {
            return Err(format!(
                "waiting for node {node} to report its volumes after the restore"
            ));
        }
        if let Some(reason) = blocked_reason(cache, &sources, spec) {
            return Err(reason);
        }
        if let Some(node) = stopping_predecessor(cache, pod, &used, &sources) {
            return Err(format!(
                "waiting for the previous task to release volume {} on node {node}",
                used.volume
            ));
        }
        let present = sources.iter().filter(|copy| !copy.is_lost(cache));
        let nodes: Vec<String> = present.map(|copy| copy.node.to_owned()).collect();
        if !nodes.is_empty() {
            pod_info.volumes.push((used.volume, nodes));
        }
    }
    if let Some((path, node)) = paths::tie(cache, pod) {
        pod_info.volumes.push((path, vec![node.to_owned()]));
    }
    if let Some(node) = claim_predecessor(cache, pod).or_else(|| path_predecessor(cache, pod)) {
        return Err(format!(
            "waiting for the previous task to release its volumes on node {node}"
        ));
    }
    claim_placement::constrain(cache, pod, pod_info)
}

/// A reachable node that has not reported its volumes since a restore.
pub fn unconfirmed_node(cache: &Cache) -> Option<&str> {
    let mut nodes = cache.nodes.all();
    let node =
        nodes.find(|node| is_unconfirmed(node) && NodeStatus::from_node(node).is_reachable())?;
    Some(node.name())
}

/// The node on which the task that this one replaces is still stopping. A database must not be opened while
/// its previous process writes its last checkpoint, and lock files do not work across PID namespaces.
fn stopping_predecessor<'w>(
    cache: &Cache,
    pod: &Pod,
    used: &VolumeUse,
    sources: &[VolumeRecord<'w>],
) -> Option<&'w str> {
    let is_predecessor = |other: &Pod| {
        if other.namespace() != pod.namespace()
            || other.uid() == pod.uid()
            || !is_stopping(cache, other)
        {
            return false;
        }
        let is_sibling = mounts::service_name(other) == mounts::service_name(pod);
        // The pod from which the volume was adopted does not refer to it by name.
        let is_previous_owner = used.is_anonymous && is_sibling && !mounts::has_slot_volumes(other);
        is_previous_owner
            || replaces(cache, pod, other) && mounts::uses_volume(cache, other, &used.volume)
    };
    let reachable = sources
        .iter()
        .filter(|copy| copy.node_status(cache).is_reachable());
    let mut busy =
        reachable.filter(|copy| cache.pods_on(copy.node).any(|other| is_predecessor(other)));
    busy.next().map(|copy| copy.node)
}

/// The same for the claims of a task.
fn claim_predecessor<'w>(cache: &'w Cache, pod: &'w Pod) -> Option<&'w str> {
    let claims = claims::pod_claims(cache, pod).filter(|_| mounts::may_have_volumes(pod));
    let others = claims.flat_map(|claim| claims::users(cache, claim));
    others
        .filter(|other| {
            other.uid() != pod.uid() && is_stopping(cache, other) && replaces(cache, pod, other)
        })
        .filter_map(pods::node)
        .find(|node| {
            cache
                .nodes
                .get("", node)
                .is_some_and(|node| NodeStatus::from_node(node).is_reachable())
        })
}

/// The same for the data of a task that has no record: a path of its node, a network share or a plugin's volume.
fn path_predecessor<'w>(cache: &'w Cache, pod: &'w Pod) -> Option<&'w str> {
    // Kubernetes lets a pod start while its predecessor terminates, and a DaemonSet waits by itself.
    orc_swarm::names::service_of(&pod.metadata)?;
    pod.controller().filter(|owner| owner.kind != "DaemonSet")?;
    let is_unrecorded = |mount: &Mount| {
        matches!(mount, Mount::Volume { name, read_only: false, .. } if !name.is_empty())
            && local_volume(mount).is_none()
    };
    if paths::written_path(pod).is_none() && !mounts::extras_mounts(pod).iter().any(is_unrecorded) {
        return None;
    }
    let others = cache.pods.in_namespace(pod.namespace());
    others
        .filter(|other| {
            other.uid() != pod.uid() && is_stopping(cache, other) && replaces(cache, pod, other)
        })
        .filter_map(|other| pods::node(other))
        .find(|node| {
            cache
                .nodes
                .get("", node)
                .is_some_and(|node| NodeStatus::from_node(node).is_reachable())
        })
}

fn replaces(cache: &Cache, pod: &Pod, other: &Pod) -> bool {
    let is_same_slot = other.annotations().get(SLOT.name) == pod.annotations().get(SLOT.name);
    // After a scale-down, a service's only task may have any slot.
    mounts::service_name(other) == mounts::service_name(pod)
        && (is_same_slot || desired_replicas(cache, other) == Some(0))
}

/// The desired replica count of a pod's ReplicaSet.
fn desired_replicas(cache: &Cache, pod: &Pod) -> Option<i32> {
    let replica_set = cache
        .replica_sets
        .get(pod.namespace(), &pod.controller()?.name)?;
    replica_set.spec.as_ref()?.replicas
}

/// Whether a pod is still running but is being deleted, or is about to be. Its replacement can be created
/// before its own controller has acted.
fn is_stopping(cache: &Cache, pod: &Pod) -> bool {
    let is_orphan = pod
        .controller()
        .is_some_and(|owner| owner.kind == "Job" && cache.find_by_uid(&owner.uid).is_none());
    !pods::is_terminated(pod)
        && (pod.is_terminating() || is_orphan || desired_replicas(cache, pod) == Some(0))
}

/// The copies of which a task must use one. An empty list means that it may start on any node, with an empty
/// volume.
pub fn sources<'w>(
    cache: &'w Cache,
    used: &VolumeUse,
    spec: &PodSpec,
) -> Result<Vec<VolumeRecord<'w>>, String> {
    use VolumeState::{Available, Bound, PerNode, Released};

    let copies = VolumeRecord::copies_of(cache, &used.volume);
    for copy in copies.iter().filter(|_| used.sharing.has_one_copy()) {
        if let Some(newer) = newer_copy(cache, *copy) {
            return Err(describe_conflict(copy.volume, copy.node, newer));
        }
    }
    let in_state = |states: &[VolumeState]| -> Vec<VolumeRecord<'w>> {
        copies
            .iter()
            .copied()
            .filter(|copy| states.contains(&copy.state()))
            .collect()
    };
    match used.sharing {
        Sharing::PerNode => return Ok(Vec::new()),
        Sharing::Claim => {
            return Ok(Vec::from_iter(VolumeRecord::provisioned(
                cache,
                &used.volume,
            )));
        }
        Sharing::Nodes(needed) => {
            let sources = in_state(&[Bound, Available, PerNode]);
            return Ok(if (sources.len() as u64) < needed {
                Vec::new()
            } else {
                sources
            });
        }
        Sharing::Service | Sharing::Slot => {}
    }
    let (bound, available) = (in_state(&[Bound]), in_state(&[Available]));
    if !bound.is_empty() {
        return Ok(bound);
    }
    let allowed = available.iter().filter(|copy| {
        cache
            .nodes
            .get("", copy.node)
            .is_none_or(|node| matches_node_affinity(spec, node))
    });
    let allowed: Vec<VolumeRecord<'w>> = allowed.copied().collect();
    if allowed.len() > 1 {
        return Err(format!(
            "volume {} exists on nodes {}: remove the outdated ones with `orc volume rm` on their nodes, or choose one with a placement constraint",
            used.volume,
            Vec::from_iter(allowed.iter().map(|copy| copy.node)).join(", ")
        ));
    }
    // A released copy is still better than an empty volume.
    let mut released = in_state(&[Released]);
    released.retain(|copy| unusable_reason(cache, *copy, spec).is_none());
    let mut tiers = [allowed, available, in_state(&[PerNode]), released].into_iter();
    Ok(tiers.find(|tier| !tier.is_empty()).unwrap_or_default())
}

/// The reason why a task cannot use this copy, phrased to follow "node n1, which".
pub fn unusable_reason(
    cache: &Cache,
    copy: VolumeRecord<'_>,
    spec: &PodSpec,
) -> Option<&'static str> {
    let is_in_use = || {
        cache
            .pods_on(copy.node)
            .any(|pod| mounts::uses_volume(cache, pod, copy.volume))
    };
    let is_excluded = || {
        cache
            .nodes
            .get("", copy.node)
            .is_some_and(|node| !matches_node_affinity(spec, node))
    };
    match copy.node_status(cache) {
        NodeStatus::Removed => Some("was removed from the cluster"),
        _ if copy.is_missing(cache) => Some("reports it as missing"),
        NodeStatus::Down => Some("is down"),
        NodeStatus::Drained => Some("is drained"),
        NodeStatus::Paused if !is_in_use() => Some("is paused"),
        _ if is_excluded() => Some("does not meet the placement constraints"),
        NodeStatus::Paused | NodeStatus::Ready => None,
    }
}

/// If a task can use none of its sources, a message such as `volume db_data is on node n1, which is down`.
pub fn blocked_reason(
    cache: &Cache,
    sources: &[VolumeRecord<'_>],
    spec: &PodSpec,
) -> Option<String> {
    let clause = |copy: &VolumeRecord<'_>| {
        Some(format!(
            "node {}, which {}",
            copy.node,
            unusable_reason(cache, *copy, spec)?
        ))
    };
    let clauses: Vec<String> = sources.iter().map(clause).collect::<Option<_>>()?;
    Some(format!(
        "volume {} is on {}",
        sources.first()?.volume,
        clauses.join(", and on ")
    ))
}

/// The volumes whose records may change when this pod is scheduled.
pub fn contended_volumes(cache: &Cache, pod: &Pod) -> Vec<String> {
    let is_bound = |volume: &str| {
        VolumeRecord::copies_of(cache, volume)
            .iter()
            .any(|copy| copy.state() == VolumeState::Bound)
    };
    let uses = mounts::pod_volumes(cache, pod).into_iter();
    let uses = uses.filter(|used| match used.sharing {
        Sharing::PerNode | Sharing::Claim => false,
        Sharing::Nodes(_) => true,
        Sharing::Service | Sharing::Slot => !is_bound(&used.volume),
    });
    uses.map(|used| used.volume)
        .chain(claim_placement::contended_resources(cache, pod))
        .collect()
}

/// Records that a pod's volumes are on the node to which it is being bound.
pub fn bind(cache: &Cache, pod: &Pod, node: &str) -> Vec<Action> {
    let Some(node) = cache.nodes.get("", node) else {
        return Vec::new();
    };
    let is_new = |used: &VolumeUse| {
        let record = VolumeRecord::find(cache, &used.volume, node.name());
        used.sharing != Sharing::PerNode
            && record.is_none_or(|record| record.state() != VolumeState::Bound)
    };
    let uses = mounts::pod_volumes(cache, pod).into_iter().filter(is_new);
    uses.map(|used| record::put(cache, &used.volume, &used.project, node, VolumeState::Bound))
        .collect()
}
