//! Slot numbers of a workload's pods, starting at 1, as in Swarm's `web.1` and `web.2`.
//!
//! A new pod takes the lowest slot that no sibling has, so a replacement gets its predecessor's name. During
//! a rollout, an old and a new pod may share a slot, but two pods of one template never do.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;

use orc_kube::annotation::or_warn;
use orc_swarm::keys::SLOT;

use crate::object::ResourceExt;

/// The pod's slot, or zero if it has none.
pub fn pod_slot(pod: &Pod) -> u64 {
    or_warn(SLOT.get(pod)).unwrap_or(0)
}

/// Names the writable layers of a ReplicaSet's slot on a node. The namespace keeps others from claiming them.
pub fn layers_name(namespace: &str, set_uid: &str, slot: u64) -> String {
    format!("{namespace}.{set_uid}.{slot}")
}

/// [`layers_name`] for the slot of a pod.
pub fn pod_layers(pod: &Pod) -> Option<String> {
    let owner = pod.controller()?;
    Some(layers_name(pod.namespace(), &owner.uid, pod_slot(pod)))
}

/// The slots for the next pods, in order. `same_template` are the pods of the new pod's template, `all` those
/// of all templates, and `replicas` is the workload's desired total.
pub fn free_slots(
    same_template: &[&Arc<Pod>],
    all: &[&Arc<Pod>],
    replicas: u64,
) -> impl Iterator<Item = u64> + use<> {
    let taken =
        |pods: &[&Arc<Pod>]| -> BTreeSet<u64> { pods.iter().map(|pod| pod_slot(pod)).collect() };
    let (mut same_template, all) = (taken(same_template), taken(all));
    std::iter::repeat_with(move || {
        let unused =
            (1..=replicas).find(|slot| !same_template.contains(slot) && !all.contains(slot));
        let slot = unused.or_else(|| (1..).find(|slot| !same_template.contains(slot)));
        let slot = slot.unwrap_or(0);
        same_template.insert(slot);
        slot
    })
}

/// The slots that more than one pod has.
pub fn duplicated(all: &[&Arc<Pod>]) -> BTreeSet<u64> {
    let mut seen = BTreeSet::new();
    let mut duplicates = BTreeSet::new();
    for slot in all.iter().map(|pod| pod_slot(pod)).filter(|slot| *slot > 0) {
        if !seen.insert(slot) {
            duplicates.insert(slot);
        }
    }
    duplicates
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pods(slots: &[u64]) -> Vec<Arc<Pod>> {
        let pod = |slot: &u64| {
            let mut pod = Pod::default();
            let text = slot.to_string();
            pod.metadata.annotations = Some([(SLOT.into(), text)].into());
            Arc::new(pod)
        };
        slots.iter().map(pod).collect()
    }

    fn next(same_template: &[u64], others: &[u64], replicas: u64) -> Vec<u64> {
        let (same_template, others) = (pods(same_template), pods(others));
        let same_template: Vec<_> = same_template.iter().collect();
        let all: Vec<_> = same_template.iter().copied().chain(&others).collect();
        free_slots(&same_template, &all, replicas).take(2).collect()
    }

    #[test]
    fn fills_gaps() {
        assert_eq!(next(&[], &[], 3), [1, 2]);
        assert_eq!(next(&[1, 3], &[], 4), [2, 4]);
        // An old pod has stopped, and the new one takes its slot.
        assert_eq!(next(&[], &[1, 3], 3), [2, 1]);
        // All old pods are still running.
        assert_eq!(next(&[1], &[1, 2, 3], 3), [2, 3]);
        let all = pods(&[1, 2, 1, 0, 0]);
        assert_eq!(duplicated(&all.iter().collect::<Vec<_>>()), [1].into());
    }
}
