//! Computes the replica counts of a Deployment's ReplicaSets, one step at a time.
//!
//! During a rolling update, the sets together never have more than `replicas + maxSurge` desired replicas,
//! and no set is scaled down while fewer than `replicas - maxUnavailable` pods are available.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::Pod;
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision};
use orc_reconcile::pods;
use orc_reconcile::reference::Ref;
use serde_json::json;

use crate::control::deployment::sets::{MAX_REPLICAS, Rollout, parse_annotation};
use crate::control::replacement::{self, Feasibility};
use crate::control::replica_set::{DESIRED_REPLICAS, desired_replicas, surplus};

/// One step of a rolling update: scales the new set up as far as allowed, or else the old ones down.
pub(super) fn rolling_update(
    cache: &Cache,
    rollout: &Rollout<'_>,
    decision: &mut Decision,
) -> Feasibility {
    let (surge, _) = rollout.bounds();
    let total: i32 = rollout.all().map(|set| desired_replicas(set)).sum();
    let room = (rollout.replicas() + surge - total).max(0);
    let Some(new) = rollout.new else {
        rollout.create_new(cache, room.min(rollout.replicas()), decision);
        return Ok(());
    };
    let size = desired_replicas(new);
    let next = match size > rollout.replicas() {
        true => rollout.replicas(),
        false => size + room.min(rollout.replicas() - size),
    };
    resize(rollout, new, next, decision);
    if decision.operations.is_empty() {
        scale_down_old(cache, rollout, new, decision)?;
    }
    Ok(())
}

/// Terminates all old pods before the new set starts any.
pub(super) fn recreate(
    cache: &Cache,
    rollout: &Rollout<'_>,
    wait_for_pods: bool,
    decision: &mut Decision,
) -> Feasibility {
    let sizes = Vec::from_iter(rollout.old.iter().map(|set| (*set, 0)));
    scale_down_checked(cache, rollout, &sizes, decision)?;
    if !decision.operations.is_empty() || wait_for_pods {
        return Ok(());
    }
    match rollout.new {
        Some(new) => resize(rollout, new, rollout.replicas(), decision),
        None => rollout.create_new(cache, rollout.replicas(), decision),
    }
    Ok(())
}

/// Handles a changed replica count or a paused rollout: scales the active sets proportionally, without
/// advancing the rollout.
pub(crate) fn scale(rollout: &Rollout<'_>, decision: &mut Decision) {
    let mut active = rollout.all().filter(|set| desired_replicas(set) > 0);
    if let (only, None) = (active.next(), active.next()) {
        if let Some(set) = only.or(rollout.new).or(rollout.old.last().copied()) {
            resize(rollout, set, rollout.replicas(), decision);
        }
    } else if let Some(new) = rollout.new.filter(|new| is_saturated(rollout, new)) {
        for set in &rollout.old {
            resize(rollout, set, 0, decision);
        }
        resize(rollout, new, rollout.replicas(), decision);
    } else if !rollout.is_recreate() {
        scale_proportionally(rollout, decision);
    }
}

/// A set's available replicas, capped at its desired count because the excess is about to be deleted.
pub(super) fn available(set: &ReplicaSet) -> i32 {
    let status = set.status.as_ref();
    let available = status.and_then(|s| s.available_replicas).unwrap_or(0);
    available.min(desired_replicas(set))
}

fn scale_down_old(
    cache: &Cache,
    rollout: &Rollout<'_>,
    new: &ReplicaSet,
    decision: &mut Decision,
) -> Feasibility {
    let min_available = rollout.replicas() - rollout.bounds().1;
    let total: i32 = rollout.all().map(|set| desired_replicas(set)).sum();
    let new_unavailable = desired_replicas(new) - available(new);
    let mut room = total - min_available - new_unavailable;
    let mut sizes: Vec<(&Arc<ReplicaSet>, i32)> = rollout
        .old
        .iter()
        .map(|set| (*set, desired_replicas(set)))
        .collect();
    // First remove unavailable replicas.
    for (set, size) in &mut sizes {
        let unavailable = (*size - available(set)).min(room).max(0);
        *size -= unavailable;
        room -= unavailable;
    }
    let without_unavailable = sizes.clone();
    // Then remove available ones, within `maxUnavailable`.
    let total_available: i32 = rollout.all().map(|set| available(set)).sum();
    let mut budget = (total_available - min_available).min(room).max(0);
    for (_, size) in &mut sizes {
        let reduction = (*size).min(budget);
        *size -= reduction;
        budget -= reduction;
    }
    scale_down_checked(cache, rollout, &sizes, decision).or_else(|reason| {
        scale_down_checked(cache, rollout, &without_unavailable, decision)?;
        Err(reason)
    })
}

/// Scales the old sets to `sizes`, unless that would stop a ready pod whose replacement could not be
/// scheduled.
fn scale_down_checked(
    cache: &Cache,
    rollout: &Rollout<'_>,
    sizes: &[(&Arc<ReplicaSet>, i32)],
    decision: &mut Decision,
) -> Feasibility {
    if sizes
        .iter()
        .any(|(set, size)| *size < desired_replicas(set))
    {
        check_replacements(cache, rollout, sizes)?;
    }
    for (set, size) in sizes {
        resize(rollout, set, *size, decision);
    }
    Ok(())
}

fn check_replacements(
    cache: &Cache,
    rollout: &Rollout<'_>,
    sizes: &[(&Arc<ReplicaSet>, i32)],
) -> Feasibility {
    let count = |number: i32| usize::try_from(number).unwrap_or(0);
    let active = |set: &ReplicaSet| {
        let owned = cache
            .dependents(set.uid())
            .filter_map(|pod| cache.pods.get(&pod.namespace, &pod.name));
        Vec::from_iter(owned.filter(|pod| pods::is_active(pod)))
    };
    let new = rollout.new.map(|set| active(set)).unwrap_or_default();
    let mut staying = new.iter().filter(|pod| pods::node(pod).is_some()).count();
    let mut stopped: Vec<&Pod> = Vec::new();
    for (set, size) in sizes {
        let (set_ref, owned) = (
            Ref::new::<ReplicaSet>(set.namespace(), set.name()),
            active(set),
        );
        let excess = owned.len().saturating_sub(count(*size));
        stopped.extend(
            surplus(cache, &set_ref, set, &owned, excess)
                .into_iter()
                .map(|pod| &**pod),
        );
        staying += owned.len() - excess;
    }
    let successors = stopped
        .iter()
        .filter(|pod| pods::is_ready(pod))
        .take(count(rollout.replicas()).saturating_sub(staying))
        .map(|pod| replacement::successor(pod, &rollout.spec.template));
    replacement::check(cache, &stopped, &Vec::from_iter(successors))
}

/// Whether the new set has all desired replicas, and all are available.
fn is_saturated(rollout: &Rollout<'_>, new: &ReplicaSet) -> bool {
    let desired = parse_annotation(new.annotations(), DESIRED_REPLICAS);
    desired_replicas(new) == rollout.replicas()
        && desired == Some(rollout.replicas())
        && available(new) == rollout.replicas()
}

/// Distributes the difference over the active sets in proportion to their size. The remainder goes to the
/// first.
fn scale_proportionally(rollout: &Rollout<'_>, decision: &mut Decision) {
    let mut sets: Vec<_> = rollout
        .all()
        .filter(|set| desired_replicas(set) > 0)
        .collect();
    let max_total = match rollout.replicas() {
        0 => 0,
        wanted => wanted + rollout.bounds().0,
    };
    let total: i32 = sets.iter().map(|set| desired_replicas(set)).sum();
    let missing = max_total - total;
    sets.sort_by_key(|set| std::cmp::Reverse((desired_replicas(set), set.created())));
    if missing < 0 {
        sets.sort_by_key(|set| (std::cmp::Reverse(desired_replicas(set)), set.created()));
    }
    let mut distributed = 0;
    let mut sizes = Vec::new();
    for set in &sets {
        let before = parse_annotation(set.annotations(), MAX_REPLICAS)
            .filter(|max| *max > 0)
            .unwrap_or(total);
        let share =
            f64::from(desired_replicas(set)) * f64::from(max_total) / f64::from(before.max(1));
        #[expect(
            clippy::cast_possible_truncation,
            reason = "the value is rounded and fits in an i32"
        )]
        let share = share.round() as i32 - desired_replicas(set);
        let remaining = missing - distributed;
        let share = match remaining.signum() {
            0 => 0,
            1 => share.min(remaining),
            _ => share.max(remaining),
        };
        distributed += share;
        sizes.push(desired_replicas(set) + share);
    }
    if let Some(first) = sizes.first_mut() {
        *first = (*first + missing - distributed).max(0);
    }
    for (set, size) in sets.into_iter().zip(sizes) {
        resize(rollout, set, size, decision);
    }
}

/// Sets a ReplicaSet's replicas, and its `desired-replicas` and `max-replicas` annotations.
pub(super) fn resize(
    rollout: &Rollout<'_>,
    set: &Arc<ReplicaSet>,
    size: i32,
    decision: &mut Decision,
) {
    let before = desired_replicas(set);
    let annotations = rollout.size_annotations();
    let annotated = annotations
        .iter()
        .all(|(key, value)| set.annotations().get(key) == Some(value));
    if before == size && (annotated || size == 0) {
        return;
    }
    let target = Ref::new::<ReplicaSet>(set.namespace(), set.name());
    let annotated: serde_json::Map<_, _> = annotations
        .into_iter()
        .map(|(key, value)| (key, json!(value)))
        .collect();
    if before == size {
        let patch = json!({ "metadata": { "annotations": annotated } });
        decision.push(
            Action::patch(target, &**set, patch),
            "deployment replica count changed",
        );
        return;
    }
    let patch = json!({ "metadata": { "annotations": annotated }, "spec": { "replicas": size } });
    let direction = if size > before { "up" } else { "down" };
    let message = format!(
        "Scaled {direction} replica set {} from {before} to {size}",
        set.name()
    );
    let cause = format!(
        "scale from {before} to {size}, {} desired",
        rollout.replicas()
    );
    decision.push_with_event(
        Action::patch(target, &**set, patch),
        cause,
        rollout.scaling_event(message),
    );
}
