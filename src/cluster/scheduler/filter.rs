//! Filters the nodes that can run a pod, like kube-scheduler's filter plugins.
//!
//! A [`Filter`] precomputes a pod's requirements against the current cache, so that each node takes one
//! check. The same check short-circuits when scheduling and collects every reason when explaining, so the two
//! never disagree.

use std::collections::HashSet;

use k8s_openapi::api::core::v1::{NodeSelectorTerm, Taint};
use orc_reconcile::predicates::{term_matches, tolerated};
use orc_swarm::keys::SERVICE;
use orc_swarm::lower::platforms::{self, ARCH};

use crate::assignments::{Assignments, NodeInfo, NodeSummary, Topology};
use crate::pod_info::{HostPort, PodInfo, PodSelector, SpreadConstraint};
use crate::rejection::Rejection;

/// One pod's requirements, precomputed against the cache.
pub(crate) struct Filter<'b> {
    assignments: &'b Assignments,
    pub(crate) pod_info: &'b PodInfo,
    /// Indexed by taint set: whether the pod tolerates it.
    tolerated_sets: Vec<bool>,
    tolerates_unschedulable: bool,
    has_node_constraints: bool,
    affinity: Vec<DomainCounts<'b>>,
    /// No pod matches the pod's affinity terms yet, and the pod matches them itself.
    first_of_group: bool,
    anti_affinity: Vec<DomainCounts<'b>>,
    existing_anti_affinity: Vec<DomainCounts<'b>>,
    spread: Vec<SpreadState<'b>>,
}

/// The number of matching pods in each topology domain.
struct DomainCounts<'b> {
    label: &'b str,
    topology: &'b Topology,
    /// Indexed by domain.
    count: Vec<i64>,
}

/// A required spread constraint with its current counts.
struct SpreadState<'b> {
    constraint: &'b SpreadConstraint,
    counts: DomainCounts<'b>,
    min_count: i64,
    self_match: i64,
}

/// Collects rejections.
trait RejectionSink {
    /// Records a rejection. Returns `true` to stop checking.
    fn reject(&mut self, rejection: impl FnOnce() -> Rejection) -> bool;
}

/// Stops at the first rejection without constructing it.
struct StopOnRejection;

impl RejectionSink for StopOnRejection {
    fn reject(&mut self, _: impl FnOnce() -> Rejection) -> bool {
        true
    }
}

/// Keeps only the first rejection.
struct FirstRejection(Option<Rejection>);

impl RejectionSink for FirstRejection {
    fn reject(&mut self, rejection: impl FnOnce() -> Rejection) -> bool {
        self.0 = Some(rejection());
        true
    }
}

struct AllRejections(Vec<Rejection>);

impl RejectionSink for AllRejections {
    fn reject(&mut self, rejection: impl FnOnce() -> Rejection) -> bool {
        self.0.push(rejection());
        false
    }
}

impl<'b> Filter<'b> {
    /// `assignments` must have been prepared for `pod_info`.
    pub(crate) fn new(assignments: &'b Assignments, pod_info: &'b PodInfo) -> Self {
        let counts = |label: &'b str, selector: &PodSelector| {
            DomainCounts::for_selector(assignments, label, selector)
        };
        let terms = |terms: &'b [crate::pod_info::AffinityTerm]| -> Vec<DomainCounts<'b>> {
            terms
                .iter()
                .map(|term| counts(&term.topology_key, &term.pods))
                .collect()
        };
        let affinity = terms(&pod_info.affinity_terms);
        let no_matches = affinity
            .iter()
            .all(|counts| counts.count.iter().all(|count| *count == 0));
        let labels = assignments.namespaces.get(&pod_info.namespace);
        let matches_self = pod_info
            .affinity_terms
            .iter()
            .all(|term| term.pods.matches(pod_info, labels));
        let existing_terms = assignments
            .counts
            .anti_affinities(pod_info, &assignments.namespaces);
        let mut filter = Self {
            assignments,
            pod_info,
            tolerated_sets: assignments
                .taint_sets
                .iter()
                .map(|set| tolerates_all(pod_info, set))
                .collect(),
            tolerates_unschedulable: tolerates_cordon(pod_info),
            has_node_constraints: !pod_info.node_selector.is_empty()
                || pod_info.node_terms.is_some(),
            first_of_group: no_matches && matches_self,
            affinity,
            anti_affinity: terms(&pod_info.anti_affinity_terms),
            existing_anti_affinity: existing_terms
                .map(|existing| {
                    DomainCounts::new(assignments, &existing.topology, existing.counts.iter())
                })
                .collect(),
            spread: Vec::new(),
        };
        let required = pod_info.spread.iter().filter(|spread| spread.required);
        filter.spread = required.map(|spread| filter.spread_state(spread)).collect();
        filter
    }

    /// Whether the pod fits on the node in this slot.
    pub(crate) fn fits(&self, slot: usize) -> bool {
        self.check(slot, &mut StopOnRejection)
    }

    /// All reasons why the pod does not fit on the node in this slot.
    pub(crate) fn rejections(&self, slot: usize) -> Vec<Rejection> {
        let mut all = AllRejections(Vec::new());
        self.check(slot, &mut all);
        all.0
    }

    /// The first reason why the pod does not fit on the node in this slot.
    pub(crate) fn first_rejection(&self, slot: usize) -> Option<Rejection> {
        let mut first = FirstRejection(None);
        self.check(slot, &mut first);
        first.0
    }

    /// The slots that need to be checked.
    pub(crate) fn candidates(&self) -> std::ops::Range<usize> {
        match &self.pod_info.only_node {
            None => 0..self.assignments.summaries.len(),
            Some(name) => match self.assignments.find(name) {
                Some(slot) => slot..slot + 1,
                None => 0..0,
            },
        }
    }

    /// Returns `false` if the slot is empty or `sink` stopped at a rejection.
    fn check(&self, slot: usize, sink: &mut impl RejectionSink) -> bool {
        let summary = &self.assignments.summaries[slot];
        let node_info = &self.assignments.node_infos[slot];
        summary.present
            && !(self.rejected_by_volumes(node_info, sink)
                || self.rejected_by_state(summary, node_info, sink)
                || self.rejected_by_resources(summary, node_info, sink)
                || self.rejected_by_labels(node_info, sink)
                || self.rejected_by_ports(node_info, sink)
                || self.rejected_by_pods(slot, sink))
    }

    fn rejected_by_volumes(&self, node_info: &NodeInfo, sink: &mut impl RejectionSink) -> bool {
        let volumes = self.pod_info.volumes.iter();
        let mut missing = volumes.filter(|(_, nodes)| !nodes.contains(&node_info.name));
        missing.any(|(volume, nodes)| {
            sink.reject(|| Rejection::Volume {
                volume: volume.clone(),
                nodes: nodes.join(", "),
            })
        })
    }

    fn rejected_by_state(
        &self,
        summary: &NodeSummary,
        node_info: &NodeInfo,
        sink: &mut impl RejectionSink,
    ) -> bool {
        if summary.unschedulable
            && !self.tolerates_unschedulable
            && sink.reject(|| Rejection::Drained)
        {
            return true;
        }
        if let Some(only) = &self.pod_info.only_node
            && *only != node_info.name
            && sink.reject(|| Rejection::OtherNode(only.clone()))
        {
            return true;
        }
        if self.tolerated_sets[summary.taint_set as usize] {
            return false;
        }
        let set = &self.assignments.taint_sets[summary.taint_set as usize];
        let is_reported = |taint: &&Taint| summary.unschedulable && taint.key == UNSCHEDULABLE;
        let untolerated =
            untolerated_taints(self.pod_info, set).filter(|taint| !is_reported(taint));
        untolerated.into_iter().any(|taint| {
            let value = taint.value.as_deref().filter(|value| !value.is_empty());
            let value = value.map(|value| format!("={value}")).unwrap_or_default();
            sink.reject(|| Rejection::Taint(format!("{}{value}:{}", taint.key, taint.effect)))
        })
    }

    fn rejected_by_resources(
        &self,
        summary: &NodeSummary,
        node_info: &NodeInfo,
        sink: &mut impl RejectionSink,
    ) -> bool {
        let requests = &self.pod_info.resources;
        let kinds = [
            (
                "cpu",
                requests.cpu_milli,
                summary.free_cpu,
                node_info.allocatable.cpu_milli,
            ),
            (
                "memory",
                requests.memory_bytes,
                summary.free_memory,
                node_info.allocatable.memory_bytes,
            ),
            (
                "ephemeral-storage",
                requests.disk_bytes,
                summary.free_disk,
                node_info.allocatable.disk_bytes,
            ),
        ];
        let mut reject = |resource: &str, need: i64, free: i64, allocatable: i64| {
            let resource = resource.to_owned();
            sink.reject(|| Rejection::Insufficient {
                resource,
                need,
                free,
                allocatable,
            })
        };
        for (resource, need, free, allocatable) in kinds {
            if need > 0 && need > free && reject(resource, need, free, allocatable) {
                return true;
            }
        }
        for (resource, need) in &requests.extended {
            let allocatable = node_info
                .allocatable
                .extended
                .get(resource)
                .copied()
                .unwrap_or(0);
            let free = allocatable - node_info.used.extended.get(resource).copied().unwrap_or(0);
            if *need > 0 && *need > free && reject(resource, *need, free, allocatable) {
                return true;
            }
        }
        summary.free_pods <= 0
            && sink.reject(|| Rejection::PodLimit {
                pods: node_info.max_pods,
            })
    }

    fn rejected_by_labels(&self, node_info: &NodeInfo, sink: &mut impl RejectionSink) -> bool {
        if !self.has_node_constraints {
            return false;
        }
        let missing =
            |(key, value): &(&String, &String)| node_info.labels.get(*key) != Some(*value);
        let missing: Vec<_> = self.pod_info.node_selector.iter().filter(missing).collect();
        if !missing.is_empty() {
            let text = || {
                let pairs = missing.iter().map(|(key, value)| format!("{key}={value}"));
                Rejection::Label(pairs.collect::<Vec<_>>().join(","))
            };
            if sink.reject(text) {
                return true;
            }
        }
        let matches_any = |terms: &Vec<NodeSelectorTerm>| {
            terms.iter().any(|term| node_matches_term(node_info, term))
        };
        self.pod_info
            .node_terms
            .as_ref()
            .is_some_and(|terms| !matches_any(terms))
            && self
                .pod_info
                .only_node
                .as_ref()
                .is_none_or(|only| *only == node_info.name)
            && sink.reject(|| affinity_rejection(self.pod_info, node_info))
    }

    fn rejected_by_ports(&self, node_info: &NodeInfo, sink: &mut impl RejectionSink) -> bool {
        let conflicts = |port: &&HostPort| {
            node_info
                .ports
                .iter()
                .any(|taken| port.conflicts_with(taken))
        };
        let mut conflicting = self.pod_info.ports.iter().filter(conflicts);
        conflicting
            .any(|port| sink.reject(|| Rejection::Port(format!("{}/{}", port.port, port.protocol))))
    }

    fn rejected_by_pods(&self, slot: usize, sink: &mut impl RejectionSink) -> bool {
        for counts in &self.affinity {
            let node_count = counts.at_node(slot);
            let is_satisfied = node_count.is_some_and(|count| count > 0 || self.first_of_group);
            if !is_satisfied && sink.reject(|| Rejection::PodAffinity(counts.label.to_owned())) {
                return true;
            }
        }
        for counts in &self.anti_affinity {
            let is_occupied = counts.at_node(slot).is_some_and(|count| count > 0);
            if is_occupied && sink.reject(|| Rejection::PodAntiAffinity(counts.label.to_owned())) {
                return true;
            }
        }
        for counts in &self.existing_anti_affinity {
            let is_occupied = counts.at_node(slot).is_some_and(|count| count > 0);
            if is_occupied
                && sink.reject(|| Rejection::ExistingAntiAffinity(counts.label.to_owned()))
            {
                return true;
            }
        }
        self.spread.iter().any(|state| state.rejects(slot, sink))
    }

    /// Counts the matching pods per domain, among the nodes that are eligible for the pod.
    fn spread_state(&self, constraint: &'b SpreadConstraint) -> SpreadState<'b> {
        let eligible = |slot: usize| {
            let (summary, node_info) = (
                &self.assignments.summaries[slot],
                &self.assignments.node_infos[slot],
            );
            summary.present
                && (!constraint.honor_affinity
                    || !self.rejected_by_labels(node_info, &mut StopOnRejection))
                && (!constraint.honor_taints
                    || !self.rejected_by_state(summary, node_info, &mut StopOnRejection))
        };
        let found = self.assignments.counts.get(&constraint.pods);
        let found = found.into_iter().flatten();
        let counted = found.filter(|(slot, _)| eligible(**slot));
        let counts = DomainCounts::new(self.assignments, &constraint.topology_key, counted);
        let mut domains = HashSet::new();
        let mut min_count = i64::MAX;
        for slot in 0..self.assignments.summaries.len() {
            let domain = counts.topology.domain[slot];
            if domain > 0 && eligible(slot) && domains.insert(domain) {
                min_count = min_count.min(counts.count[domain as usize]);
            }
        }
        let too_few_domains =
            i64::try_from(domains.len()).unwrap_or(i64::MAX) < constraint.min_domains;
        let labels = self.assignments.namespaces.get(&self.pod_info.namespace);
        SpreadState {
            constraint,
            counts,
            min_count: if too_few_domains || domains.is_empty() {
                0
            } else {
                min_count
            },
            self_match: i64::from(constraint.pods.matches(self.pod_info, labels)),
        }
    }
}

impl<'b> DomainCounts<'b> {
    fn for_selector(assignments: &'b Assignments, label: &'b str, selector: &PodSelector) -> Self {
        Self::new(
            assignments,
            label,
            assignments.counts.get(selector).into_iter().flatten(),
        )
    }

    fn new<'c>(
        assignments: &'b Assignments,
        label: &'b str,
        found: impl Iterator<Item = (&'c usize, &'c i64)>,
    ) -> Self {
        let topology = assignments.topology(label);
        let mut count = vec![0; topology.domain_count];
        for (slot, pods) in found {
            count[topology.domain[*slot] as usize] += pods;
        }
        count[0] = 0;
        Self {
            label,
            topology,
            count,
        }
    }

    /// The count in this node's domain. `None` if the node lacks the topology label.
    fn at_node(&self, slot: usize) -> Option<i64> {
        let domain = self.topology.domain[slot];
        (domain > 0).then(|| self.count[domain as usize])
    }
}

impl SpreadState<'_> {
    fn rejects(&self, slot: usize, sink: &mut impl RejectionSink) -> bool {
        let Some(node_count) = self.counts.at_node(slot) else {
            return sink.reject(|| Rejection::NoTopology(self.constraint.topology_key.clone()));
        };
        let skew = node_count + self.self_match - self.min_count;
        skew > self.constraint.max_skew
            && sink.reject(|| Rejection::TopologySpread {
                topology: self.constraint.topology_key.clone(),
                skew,
                max_skew: self.constraint.max_skew,
            })
    }
}

const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";

/// The reason why a node fails the node affinity. A Swarm task's affinity includes the platforms of its
/// image.
fn affinity_rejection(pod_info: &PodInfo, node_info: &NodeInfo) -> Rejection {
    let term = pod_info.node_terms.iter().flatten().next();
    let labels = term.and_then(|term| term.match_expressions.as_deref());
    let (_, needed) = platforms::split(labels.unwrap_or_default());
    let is_unsupported = |arch| !needed.is_empty() && !needed.contains(arch);
    if pod_info.labels.contains_key(SERVICE)
        && node_info.labels.get(ARCH).is_some_and(is_unsupported)
    {
        Rejection::Platform(needed.join(" or "))
    } else {
        Rejection::NodeAffinity
    }
}

/// The `NoSchedule` and `NoExecute` taints in `set` that the pod does not tolerate.
fn untolerated_taints<'t>(pod_info: &PodInfo, set: &'t [Taint]) -> impl Iterator<Item = &'t Taint> {
    let hard = |taint: &&Taint| matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute");
    set.iter()
        .filter(hard)
        .filter(|taint| !pod_info.tolerations.iter().any(|t| tolerated(t, taint)))
}

fn tolerates_all(pod_info: &PodInfo, set: &[Taint]) -> bool {
    untolerated_taints(pod_info, set).next().is_none()
}

fn tolerates_cordon(pod_info: &PodInfo) -> bool {
    let taint = Taint {
        key: UNSCHEDULABLE.to_owned(),
        effect: "NoSchedule".to_owned(),
        ..Taint::default()
    };
    pod_info.tolerations.iter().any(|t| tolerated(t, &taint))
}

/// Whether a node matches a node affinity term. An empty term matches no node.
pub(crate) fn node_matches_term(node_info: &NodeInfo, term: &NodeSelectorTerm) -> bool {
    term_matches(&node_info.name, &node_info.labels, term)
}
