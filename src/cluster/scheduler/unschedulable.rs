//! Explains why a pod is pending: each node's rejections, and the smallest change that would make the pod
//! fit.

use std::collections::BTreeMap;
use std::fmt;

use crate::assignments::Assignments;
use crate::filter::Filter;
use crate::pod_info::PodInfo;
use crate::rejection::Rejection;
use crate::score::Scorer;

/// The full explanation. Displays as the output of `orc why`.
#[derive(Debug, Clone)]
pub struct Explanation {
    pub nodes: Vec<NodeFit>,
}

/// How one node fits the pod.
#[derive(Debug, Clone, Default)]
pub struct NodeFit {
    pub node: String,
    /// All reasons why the pod does not fit. Empty if it fits.
    pub rejections: Vec<Rejection>,
    /// Among the nodes that fit, the one with the highest score is chosen.
    pub score: i64,
}

/// Evaluates the pod against every node.
pub fn explain(assignments: &mut Assignments, pod_info: &PodInfo) -> Explanation {
    assignments.prepare(pod_info);
    evaluate_nodes(assignments, pod_info)
}

/// A one-line summary for all nodes. `assignments` must have been prepared for the pod.
pub(crate) fn summary(assignments: &Assignments, pod_info: &PodInfo) -> String {
    let filter = Filter::new(assignments, pod_info);
    let node = |slot: usize| NodeFit {
        rejections: filter.first_rejection(slot).into_iter().collect(),
        ..NodeFit::default()
    };
    Explanation {
        nodes: assignments.slots().into_iter().map(node).collect(),
    }
    .summary()
}

fn evaluate_nodes(assignments: &Assignments, pod_info: &PodInfo) -> Explanation {
    let (filter, scorer) = (
        Filter::new(assignments, pod_info),
        Scorer::new(assignments, pod_info),
    );
    let node = |slot: usize| NodeFit {
        node: assignments.node_infos[slot].name.clone(),
        rejections: filter.rejections(slot),
        score: scorer.score(slot),
    };
    Explanation {
        nodes: assignments.slots().into_iter().map(node).collect(),
    }
}

impl Explanation {
    /// For example, `0 of 3 nodes fit: 2 lack memory (need 512 MiB), 1 is drained`. Each node counts once,
    /// under its first rejection, and the most frequent reason comes first.
    pub fn summary(&self) -> String {
        let mut groups: BTreeMap<Rejection, usize> = BTreeMap::new();
        for first in self.nodes.iter().filter_map(|fit| fit.rejections.first()) {
            *groups.entry(first.group_key()).or_default() += 1;
        }
        let mut groups: Vec<_> = groups.into_iter().collect();
        groups.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        let fitting = self.nodes.iter().filter(|fit| fit.rejections.is_empty());
        let (fitting, total) = (fitting.count(), self.nodes.len());
        if total == 0 {
            return "no nodes available".to_owned();
        }
        let noun = if total == 1 { "node fits" } else { "nodes fit" };
        let head = format!("{fitting} of {total} {noun}");
        let parts: Vec<String> = groups
            .iter()
            .map(|(r, count)| r.summarize(*count))
            .collect();
        match parts.is_empty() {
            true => head,
            false => format!("{head}: {}", parts.join(", ")),
        }
    }

    /// The changes needed on the node that comes closest to fitting. `None` if a node fits or there are no
    /// nodes.
    pub fn suggested_fix(&self) -> Option<String> {
        if self.nodes.iter().any(|fit| fit.rejections.is_empty()) {
            return None;
        }
        let nearest = self.nodes.iter();
        let nearest = nearest.min_by_key(|fit| fix_cost(&fit.rejections))?;
        let rejections = nearest.rejections.iter();
        let steps: Vec<String> = rejections.map(|r| r.suggested_fix(&nearest.node)).collect();
        Some(steps.join(", and "))
    }
}

/// The size of the required change: the number of rejections, then the resource shortfall.
fn fix_cost(rejections: &[Rejection]) -> (usize, i64) {
    let shortfall = |rejection: &Rejection| match rejection {
        Rejection::Insufficient {
            need,
            free,
            allocatable,
            ..
        } if need > allocatable => (need - free).saturating_mul(2),
        Rejection::Insufficient { need, free, .. } => need - free,
        Rejection::OtherNode(_) => i64::MAX,
        _ => 0,
    };
    let total_shortfall = rejections
        .iter()
        .map(shortfall)
        .fold(0, i64::saturating_add);
    (rejections.len(), total_shortfall)
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.summary())?;
        for NodeFit {
            node,
            rejections,
            score,
        } in &self.nodes
        {
            let texts: Vec<String> = rejections.iter().map(Rejection::to_string).collect();
            match texts.is_empty() {
                true => writeln!(f, "  {node}: fits, score {score}")?,
                false => writeln!(f, "  {node}: {}", texts.join("; "))?,
            }
        }
        match self.suggested_fix() {
            Some(remedy) => write!(f, "would fit with {remedy}"),
            None => Ok(()),
        }
    }
}
