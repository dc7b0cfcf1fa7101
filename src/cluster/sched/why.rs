//! Why a pod waits: each node's refusals, and the smallest change that would make it fit.

use std::collections::BTreeMap;
use std::fmt;

use crate::sched::assignments::Assignments;
use crate::sched::demand::Demand;
use crate::sched::filter::Query;
use crate::sched::refusal::Refusal;
use crate::sched::score::Scale;

/// The whole answer. Prints as `orc why` shows it.
#[derive(Debug, Clone)]
pub struct Why {
    /// Each node.
    pub nodes: Vec<NodeFit>,
}

/// What a node is to the pod.
#[derive(Debug, Clone, Default)]
pub struct NodeFit {
    /// Its name.
    pub node: String,
    /// Everything that keeps the pod from it; nothing where it would fit.
    pub refusals: Vec<Refusal>,
    /// How good it is among those that fit: the best is taken.
    pub score: i64,
}

/// Asks every node.
pub fn explain(book: &mut Assignments, demand: &Demand) -> Why {
    book.prepare(demand);
    ask(book, demand)
}

/// One line for all nodes; the book has been prepared for the pod.
pub(crate) fn summary(book: &Assignments, demand: &Demand) -> String {
    let query = Query::new(book, demand);
    let node = |slot: usize| NodeFit {
        refusals: query.refusal(slot).into_iter().collect(),
        ..NodeFit::default()
    };
    Why {
        nodes: book.slots().into_iter().map(node).collect(),
    }
    .summary()
}

fn ask(book: &Assignments, demand: &Demand) -> Why {
    let (query, scale) = (Query::new(book, demand), Scale::new(book, demand));
    let node = |slot: usize| NodeFit {
        node: book.seats[slot].name.clone(),
        refusals: query.refusals(slot),
        score: scale.of(slot),
    };
    Why {
        nodes: book.slots().into_iter().map(node).collect(),
    }
}

impl Why {
    /// `0 of 3 nodes fit: 2 lack memory (need 512 MiB), 1 is drained`. Each node counts once, by its
    /// first refusal; the most frequent comes first.
    pub fn summary(&self) -> String {
        let mut groups: BTreeMap<Refusal, usize> = BTreeMap::new();
        for first in self.nodes.iter().filter_map(|place| place.refusals.first()) {
            *groups.entry(first.group()).or_default() += 1;
        }
        let mut groups: Vec<_> = groups.into_iter().collect();
        groups.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        let fitting = self.nodes.iter().filter(|place| place.refusals.is_empty());
        let (fitting, all) = (fitting.count(), self.nodes.len());
        if all == 0 {
            return "no nodes available".to_owned();
        }
        let noun = if all == 1 { "node fits" } else { "nodes fit" };
        let head = format!("{fitting} of {all} {noun}");
        let parts: Vec<String> = groups.iter().map(|(r, count)| r.of_many(*count)).collect();
        match parts.is_empty() {
            true => head,
            false => format!("{head}: {}", parts.join(", ")),
        }
    }

    /// The node that is nearest to taking the pod, and what it would need; `None` when some node fits or
    /// there is none.
    pub fn remedy(&self) -> Option<String> {
        if self.nodes.iter().any(|place| place.refusals.is_empty()) {
            return None;
        }
        let nearest = self.nodes.iter();
        let nearest = nearest.min_by_key(|place| effort(&place.refusals))?;
        let refusals = nearest.refusals.iter();
        let steps: Vec<String> = refusals.map(|r| r.remedy(&nearest.node)).collect();
        Some(steps.join(", and "))
    }
}

/// How much would have to change: the number of things, then how much of resources.
fn effort(refusals: &[Refusal]) -> (usize, i64) {
    let lack = |refusal: &Refusal| match refusal {
        Refusal::Lacks {
            need, free, has, ..
        } if need > has => (need - free).saturating_mul(2),
        Refusal::Lacks { need, free, .. } => need - free,
        Refusal::OtherNode(_) => i64::MAX,
        _ => 0,
    };
    let lacks = refusals.iter().map(lack).fold(0, i64::saturating_add);
    (refusals.len(), lacks)
}

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.summary())?;
        for NodeFit {
            node,
            refusals,
            score,
        } in &self.nodes
        {
            let texts: Vec<String> = refusals.iter().map(Refusal::to_string).collect();
            match texts.is_empty() {
                true => writeln!(f, "  {node}: fits, score {score}")?,
                false => writeln!(f, "  {node}: {}", texts.join("; "))?,
            }
        }
        match self.remedy() {
            Some(remedy) => write!(f, "would fit with {remedy}"),
            None => Ok(()),
        }
    }
}
