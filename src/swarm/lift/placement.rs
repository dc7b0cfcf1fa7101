//! Where the pods of a workload may run, in Swarm's words.

use k8s_openapi::api::core::v1::{
    NodeSelectorRequirement, NodeSelectorTerm, PodSpec, TopologySpreadConstraint,
};

use crate::lower::platforms::split;

const MANAGER: &str = "node-role.kubernetes.io/control-plane";
const HOSTNAME: &str = "kubernetes.io/hostname";

/// Constraints: selectors of nodes, and required affinity when it has one term. Then the platforms, which
/// only the pods of a Swarm service have.
pub(super) fn constraints(spec: &PodSpec, is_service: bool) -> (Vec<String>, Vec<String>) {
    let selector = spec.node_selector.iter().flatten();
    let mut all: Vec<String> = selector
        .map(|(key, value)| format!("{} == {value}", name(key)))
        .collect();
    let mut architectures: &[String] = &[];
    if let Some([term]) = required_terms(spec) {
        let mut labels = term.match_expressions.as_deref().unwrap_or_default();
        if is_service {
            (labels, architectures) = split(labels);
        }
        let requirements = labels.iter().chain(term.match_fields.iter().flatten());
        all.extend(requirements.filter_map(constraint));
    }
    let platforms = architectures.iter().map(|one| format!("linux/{one}"));
    (all, platforms.collect())
}

fn required_terms(spec: &PodSpec) -> Option<&[NodeSelectorTerm]> {
    let affinity = spec.affinity.as_ref()?.node_affinity.as_ref()?;
    let required = &affinity.required_during_scheduling_ignored_during_execution;
    Some(&required.as_ref()?.node_selector_terms)
}

fn constraint(term: &NodeSelectorRequirement) -> Option<String> {
    let key = &term.key;
    let is = match term.operator.as_str() {
        "In" | "Exists" => "==",
        "NotIn" | "DoesNotExist" => "!=",
        _ => return None,
    };
    if key == MANAGER {
        return Some(format!("node.role {is} manager"));
    }
    match term.values.as_deref()? {
        [value] => Some(format!("{} {is} {value}", name(key))),
        _ => None,
    }
}

/// What Swarm calls a label of nodes.
fn name(key: &str) -> String {
    match key {
        HOSTNAME | "metadata.name" => "node.hostname".to_owned(),
        "kubernetes.io/os" => "node.platform.os".to_owned(),
        "kubernetes.io/arch" => "node.platform.arch".to_owned(),
        key => format!("node.labels.{key}"),
    }
}

/// Over what the pods are spread.
pub(super) fn spread(spec: &PodSpec) -> Vec<String> {
    let wishes = spec.topology_spread_constraints.iter().flatten();
    wishes
        .filter(|one| one.when_unsatisfiable == "ScheduleAnyway")
        .map(|one| name(&one.topology_key))
        .collect()
}

/// How many may be on one node.
pub(super) fn most(spec: &PodSpec) -> u64 {
    let limits = |one: &&TopologySpreadConstraint| {
        one.when_unsatisfiable == "DoNotSchedule"
            && one.topology_key == HOSTNAME
            && one.min_domains == Some(i32::MAX)
    };
    let mut all = spec.topology_spread_constraints.iter().flatten();
    let limit = all.find(limits);
    limit.map_or(0, |one| one.max_skew.unsigned_abs().into())
}
