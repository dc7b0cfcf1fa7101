//! Converts a pod's scheduling rules to Swarm placement settings.

use k8s_openapi::api::core::v1::{
    NodeSelectorRequirement, NodeSelectorTerm, PodSpec, TopologySpreadConstraint,
};

use crate::lower::platforms::split;

const CONTROL_PLANE_LABEL: &str = "node-role.kubernetes.io/control-plane";
const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";

/// Returns the constraints and the platforms. Constraints come from the node selector, and from the required
/// node affinity if it has exactly one term. Only the pods of a Swarm service have platforms.
pub(super) fn constraints(spec: &PodSpec, is_service: bool) -> (Vec<String>, Vec<String>) {
    let selector = spec.node_selector.iter().flatten();
    let mut converted: Vec<String> = selector
        .map(|(key, value)| format!("{} == {value}", constraint_key(key)))
        .collect();
    let mut architectures: &[String] = &[];
    if let Some([term]) = required_terms(spec) {
        let mut labels = term.match_expressions.as_deref().unwrap_or_default();
        if is_service {
            (labels, architectures) = split(labels);
        }
        let requirements = labels.iter().chain(term.match_fields.iter().flatten());
        converted.extend(requirements.filter_map(constraint));
    }
    let platforms = architectures.iter().map(|item| format!("linux/{item}"));
    (converted, platforms.collect())
}

fn required_terms(spec: &PodSpec) -> Option<&[NodeSelectorTerm]> {
    let affinity = spec.affinity.as_ref()?.node_affinity.as_ref()?;
    let required = &affinity.required_during_scheduling_ignored_during_execution;
    Some(&required.as_ref()?.node_selector_terms)
}

fn constraint(term: &NodeSelectorRequirement) -> Option<String> {
    let key = &term.key;
    let operator = match term.operator.as_str() {
        "In" | "Exists" => "==",
        "NotIn" | "DoesNotExist" => "!=",
        _ => return None,
    };
    if key == CONTROL_PLANE_LABEL {
        return Some(format!("node.role {operator} manager"));
    }
    match term.values.as_deref()? {
        [value] => Some(format!("{} {operator} {value}", constraint_key(key))),
        _ => None,
    }
}

/// Maps a node label to its Swarm constraint key.
fn constraint_key(key: &str) -> String {
    match key {
        HOSTNAME_LABEL | "metadata.name" => "node.hostname".to_owned(),
        "kubernetes.io/os" => "node.platform.os".to_owned(),
        "kubernetes.io/arch" => "node.platform.arch".to_owned(),
        key => format!("node.labels.{key}"),
    }
}

/// The spread preferences, from the soft topology spread constraints.
pub(super) fn spread(spec: &PodSpec) -> Vec<String> {
    let constraints = spec.topology_spread_constraints.iter().flatten();
    constraints
        .filter(|item| item.when_unsatisfiable == "ScheduleAnyway")
        .map(|item| constraint_key(&item.topology_key))
        .collect()
}

/// The maximum number of replicas per node, or 0 for no limit.
pub(super) fn max_per_node(spec: &PodSpec) -> u64 {
    let is_node_limit = |item: &&TopologySpreadConstraint| {
        item.when_unsatisfiable == "DoNotSchedule"
            && item.topology_key == HOSTNAME_LABEL
            && item.min_domains == Some(i32::MAX)
    };
    let mut spread_constraints = spec.topology_spread_constraints.iter().flatten();
    let limit = spread_constraints.find(is_node_limit);
    limit.map_or(0, |item| item.max_skew.unsigned_abs().into())
}
