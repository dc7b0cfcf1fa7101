//! Schedules a batch of pods one at a time, so that each sees the placements before it.
//!
//! Pods are ordered by priority, then age, then name. The cache assumes that every binding succeeds; the
//! caller must remove the pods whose binding fails.

use orc_swarm::id::hash;
use std::collections::HashMap;
use std::sync::Arc;

use crate::assignments::Assignments;
use crate::filter::Filter;
use crate::pod_info::PodInfo;
use crate::resources::Resources;
use crate::score::Scorer;
use crate::unschedulable;

/// The scheduling result for one pod.
#[derive(Debug, Clone)]
pub struct Placement {
    pub pod_info: Arc<PodInfo>,
    /// The chosen node, or the reason why there is none: `0 of 3 nodes fit: …`.
    pub outcome: Result<ChosenNode, String>,
}

/// The node chosen for a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChosenNode {
    pub node: String,
    pub score: i64,
    /// The number of feasible nodes.
    pub feasible: usize,
}

/// Finds a node for each pending pod and records it in `assignments`. The result is deterministic; the seed
/// only breaks ties.
pub fn decide(
    assignments: &mut Assignments,
    mut pending: Vec<PodInfo>,
    seed: u64,
) -> Vec<Placement> {
    pending.sort_by(|a, b| {
        let by_priority = b.priority.cmp(&a.priority);
        let by_age = || a.created.cmp(&b.created);
        let by_name = || (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name));
        by_priority.then_with(by_age).then_with(by_name)
    });
    let mut unschedulable = HashMap::new();
    pending
        .into_iter()
        .map(|pod_info| schedule_one(assignments, Arc::new(pod_info), seed, &mut unschedulable))
        .collect()
}

/// `unschedulable` caches failures by owner, so that identical pods are not evaluated again: placing other
/// pods only uses up capacity.
fn schedule_one(
    assignments: &mut Assignments,
    pod_info: Arc<PodInfo>,
    seed: u64,
    unschedulable: &mut HashMap<String, (Resources, String)>,
) -> Placement {
    // Release the capacity that the pod has reserved since it preempted others.
    assignments.remove_pod(&pod_info.uid);
    let cached = pod_info
        .owner
        .as_ref()
        .and_then(|owner| unschedulable.get(owner));
    if let Some((_, text)) = cached
        .filter(|(requests, _)| *requests == pod_info.resources && pod_info.volumes.is_empty())
    {
        let outcome = Err(text.clone());
        return Placement { pod_info, outcome };
    }
    assignments.prepare(&pod_info);
    let outcome = match best_node(assignments, &pod_info, seed) {
        Some(chosen) => {
            assignments.assign(pod_info.clone(), &chosen.node);
            Ok(chosen)
        }
        None => {
            let text = unschedulable::summary(assignments, &pod_info);
            if let Some(owner) = pod_info
                .owner
                .clone()
                .filter(|_| is_failure_cacheable(&pod_info))
            {
                unschedulable.insert(owner, (pod_info.resources.clone(), text.clone()));
            }
            Err(text)
        }
    };
    Placement { pod_info, outcome }
}

/// Whether the pod's siblings would be rejected for the same reasons, whatever is scheduled in between.
fn is_failure_cacheable(pod_info: &PodInfo) -> bool {
    pod_info.affinity_terms.is_empty()
        && pod_info.spread.is_empty()
        && pod_info.only_node.is_none()
        && pod_info.volumes.is_empty()
}

fn best_node(assignments: &Assignments, pod_info: &PodInfo, seed: u64) -> Option<ChosenNode> {
    let query = Filter::new(assignments, pod_info);
    let scorer = Scorer::new(assignments, pod_info);
    let tie = seed ^ hash(&pod_info.uid);
    let preferred = pod_info
        .replica
        .and_then(|replica| assignments.predecessors.node(replica));
    let mut feasible = 0;
    let mut best: Option<(i64, u64, usize)> = None;
    for slot in query.candidates().filter(|slot| query.fits(*slot)) {
        feasible += 1;
        let score = if pod_info.layers_node.as_ref() == Some(&assignments.node_infos[slot].name) {
            i64::MAX
        } else {
            scorer.score(slot)
        };
        if best.is_none_or(|(best_score, ..)| score >= best_score) {
            let node = assignments.summaries[slot].name_hash;
            let tie_breaker = if preferred == Some(node) {
                u64::MAX
            } else {
                mix(tie ^ node)
            };
            let rank = (score, tie_breaker, slot);
            if best.is_none_or(|(score, tie_breaker, _)| (rank.0, rank.1) > (score, tie_breaker)) {
                best = Some(rank);
            }
        }
    }
    let (score, _, slot) = best?;
    let node = assignments.node_infos[slot].name.clone();
    Some(ChosenNode {
        node,
        score,
        feasible,
    })
}

/// The splitmix64 finalizer: every output bit depends on every input bit.
fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
