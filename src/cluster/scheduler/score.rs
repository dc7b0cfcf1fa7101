//! Scores the nodes that pass the filters, like kube-scheduler's scoring plugins.
//!
//! The score is a weighted sum of parts that each range from 0 to 100: least allocated (weight 1), balanced
//! CPU and memory (1), preferred node affinity (2), preferred pod affinity (2), soft topology spread (2) and
//! untolerated `PreferNoSchedule` taints (3). Each sibling on the node costs 75. Only integers are used, so
//! that every manager ranks nodes identically.

use orc_reconcile::predicates::tolerated;

use crate::assignments::{Assignments, Topology};
use crate::filter::node_matches_term;
use crate::pod_counts::SlotCounts;
use crate::pod_info::PodInfo;

/// The scoring state that is precomputed for one pod.
pub(crate) struct Scorer<'b> {
    assignments: &'b Assignments,
    pod_info: &'b PodInfo,
    /// Indexed by node slot. Empty if no sibling is scheduled.
    siblings: Vec<i64>,
    /// Indexed by taint set: the number of untolerated `PreferNoSchedule` taints.
    untolerated_counts: Vec<i64>,
    preferences: Vec<PreferredTerm<'b>>,
    soft_spreads: Vec<SoftSpread<'b>>,
}

struct PreferredTerm<'b> {
    weight: i64,
    topology: &'b Topology,
    has_match: Vec<bool>,
}

struct SoftSpread<'b> {
    topology: &'b Topology,
    count: Vec<i64>,
    min_count: i64,
}

/// Siblings on one node beyond this number add no further penalty.
const MAX_SIBLINGS: i64 = 20;
/// The penalty for each sibling on the same node.
const SIBLING_PENALTY: i64 = 75;

impl<'b> Scorer<'b> {
    /// `assignments` must have been prepared for `pod_info`.
    pub(crate) fn new(assignments: &'b Assignments, pod_info: &'b PodInfo) -> Self {
        let untolerated_counts = |set: &Vec<k8s_openapi::api::core::v1::Taint>| {
            let soft_taints = set
                .iter()
                .filter(|taint| taint.effect == "PreferNoSchedule");
            let untolerated = soft_taints.filter(|t| {
                !pod_info
                    .tolerations
                    .iter()
                    .any(|toleration| tolerated(toleration, t))
            });
            i64::try_from(untolerated.count()).unwrap_or(i64::MAX)
        };
        let owner = pod_info.owner.as_ref();
        let siblings = owner.and_then(|owner| assignments.counts.siblings.get(owner));
        Self {
            assignments,
            pod_info,
            siblings: siblings
                .map(|found| by_slot(found, assignments.summaries.len()))
                .unwrap_or_default(),
            untolerated_counts: assignments
                .taint_sets
                .iter()
                .map(untolerated_counts)
                .collect(),
            preferences: pod_info
                .preferred_terms
                .iter()
                .map(|(weight, term)| {
                    let topology = assignments.topology(&term.topology_key);
                    let mut has_match = vec![false; topology.domain_count];
                    for slot in assignments
                        .counts
                        .get(&term.pods)
                        .into_iter()
                        .flatten()
                        .map(|(s, _)| *s)
                    {
                        has_match[topology.domain[slot] as usize] = true;
                    }
                    has_match[0] = false;
                    PreferredTerm {
                        weight: *weight,
                        topology,
                        has_match,
                    }
                })
                .collect(),
            soft_spreads: pod_info
                .spread
                .iter()
                .filter(|spread| !spread.required)
                .map(|spread| {
                    let topology = assignments.topology(&spread.topology_key);
                    let mut count = vec![0; topology.domain_count];
                    for (slot, pods) in assignments.counts.get(&spread.pods).into_iter().flatten() {
                        count[topology.domain[*slot] as usize] += pods;
                    }
                    let min_count = count.iter().skip(1).min().copied().unwrap_or(0);
                    SoftSpread {
                        topology,
                        count,
                        min_count,
                    }
                })
                .collect(),
        }
    }

    /// The score of the node in this slot. Higher is better.
    pub(crate) fn score(&self, slot: usize) -> i64 {
        let summary = &self.assignments.summaries[slot];
        let requests = &self.pod_info.resources;
        let cpu = percent(
            summary.free_cpu - requests.cpu_milli,
            summary.allocatable_cpu,
        );
        let memory = percent(
            summary.free_memory - requests.memory_bytes,
            summary.allocatable_memory,
        );
        let least_allocated = i64::midpoint(cpu, memory);
        let balance = 100 - (cpu - memory).abs();
        let siblings = self
            .siblings
            .get(slot)
            .copied()
            .unwrap_or(0)
            .min(MAX_SIBLINGS);
        let taint_count = self.untolerated_counts[summary.taint_set as usize];
        least_allocated + balance - SIBLING_PENALTY * siblings - 3 * 100 * taint_count
            + 2 * self.node_affinity_score(slot)
            + 2 * self.pod_affinity_score(slot)
            + 2 * self.spread_score(slot)
    }

    fn node_affinity_score(&self, slot: usize) -> i64 {
        let preferences = &self.pod_info.node_preferences;
        if preferences.is_empty() {
            return 0;
        }
        let node_info = &self.assignments.node_infos[slot];
        let matched = preferences
            .iter()
            .filter(|preferred| node_matches_term(node_info, &preferred.preference));
        let total: i64 = preferences
            .iter()
            .map(|preferred| i64::from(preferred.weight))
            .sum();
        matched
            .map(|preferred| i64::from(preferred.weight))
            .sum::<i64>()
            * 100
            / total.max(1)
    }

    fn pod_affinity_score(&self, slot: usize) -> i64 {
        let matched = self
            .preferences
            .iter()
            .filter(|preferred| preferred.has_match[preferred.topology.domain[slot] as usize]);
        let matched: i64 = matched.map(|preferred| preferred.weight).sum();
        let total: i64 = self
            .preferences
            .iter()
            .map(|preferred| preferred.weight.abs())
            .sum();
        matched * 100 / total.max(1)
    }

    fn spread_score(&self, slot: usize) -> i64 {
        let penalty = |spread: &SoftSpread| match spread.topology.domain[slot] {
            0 => 100,
            domain => ((spread.count[domain as usize] - spread.min_count) * 25).min(100),
        };
        -self.soft_spreads.iter().map(penalty).sum::<i64>()
    }
}

fn by_slot(found: &SlotCounts, slots: usize) -> Vec<i64> {
    let mut counts = vec![0; slots];
    for (slot, count) in found {
        counts[*slot] = *count;
    }
    counts
}

/// `part` as a percentage of `total`, from 0 to 100.
fn percent(part: i64, total: i64) -> i64 {
    match total > 0 {
        true => (part.clamp(0, total).saturating_mul(100)) / total,
        false => 0,
    }
}
