//! Preemption: finds the lower-priority pods that must be evicted for a pod to fit.

use std::cmp::Reverse;
use std::sync::Arc;

use crate::assignments::Assignments;
use crate::filter::Filter;
use crate::pod_info::PodInfo;

/// The node where preemption costs least, and its victims. Pods that are already terminating cost nothing.
pub fn victims(
    assignments: &mut Assignments,
    pod_info: &PodInfo,
) -> Option<(String, Vec<Arc<PodInfo>>)> {
    let candidates = assignments
        .slots()
        .into_iter()
        .filter_map(|slot| victims_on_node(assignments, pod_info, slot));
    candidates.min_by_key(|(_, victims)| {
        let running = || victims.iter().filter(|victim| !victim.terminating);
        (
            running().map(|victim| victim.priority).max(),
            running().count(),
        )
    })
}

fn victims_on_node(
    assignments: &mut Assignments,
    pod_info: &PodInfo,
    slot: usize,
) -> Option<(String, Vec<Arc<PodInfo>>)> {
    let node_info = &assignments.node_infos[slot];
    let mut lower: Vec<_> = node_info
        .pods
        .values()
        .filter(|pod| pod.priority < pod_info.priority)
        .cloned()
        .collect();
    if lower.is_empty() {
        return None;
    }
    let node = node_info.name.clone();
    let fits = |assignments: &mut Assignments| {
        assignments.prepare(pod_info);
        Filter::new(assignments, pod_info).fits(slot)
    };
    lower
        .iter()
        .for_each(|pod| assignments.remove_pod(&pod.uid));
    let fits_after_eviction = fits(assignments);
    // Try to spare the most important pods first.
    lower.sort_by_key(|pod| {
        (
            pod.terminating,
            Reverse(pod.priority),
            pod.created,
            pod.uid.clone(),
        )
    });
    lower.retain(|pod| {
        assignments.assign(pod.clone(), &node);
        let is_victim = fits_after_eviction && !fits(assignments);
        if is_victim {
            assignments.remove_pod(&pod.uid);
        }
        is_victim
    });
    lower
        .iter()
        .for_each(|pod| assignments.assign(pod.clone(), &node));
    fits_after_eviction.then_some((node, lower))
}
