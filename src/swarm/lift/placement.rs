//! Where the pods of a workload may run, in Swarm's words.

use serde_json::Value;

use crate::lift::{items, text};

const MANAGER: &str = "node-role.kubernetes.io/control-plane";
const HOSTNAME: &str = "kubernetes.io/hostname";

/// Constraints: selectors of nodes, and required affinity when it has one term.
pub(super) fn constraints(spec: &Value) -> Vec<String> {
    let selector = spec["nodeSelector"].as_object().into_iter().flatten();
    let mut all: Vec<String> = selector
        .map(|(key, value)| format!("{} == {}", name(key), text(value)))
        .collect();
    let required =
        &spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    if let [term] = items(&required["nodeSelectorTerms"]).collect::<Vec<_>>()[..] {
        all.extend(items(&term["matchExpressions"]).filter_map(constraint));
        all.extend(items(&term["matchFields"]).filter_map(constraint));
    }
    all
}

fn constraint(term: &Value) -> Option<String> {
    let key = text(&term["key"]);
    let is = match text(&term["operator"]) {
        "In" | "Exists" => "==",
        "NotIn" | "DoesNotExist" => "!=",
        _ => return None,
    };
    if key == MANAGER {
        return Some(format!("node.role {is} manager"));
    }
    match items(&term["values"]).collect::<Vec<_>>()[..] {
        [value] => Some(format!("{} {is} {}", name(key), text(value))),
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
pub(super) fn spread(spec: &Value) -> Vec<String> {
    let wishes = items(&spec["topologySpreadConstraints"]);
    wishes
        .filter(|one| one["whenUnsatisfiable"] == "ScheduleAnyway")
        .map(|one| name(text(&one["topologyKey"])))
        .collect()
}

/// How many may be on one node.
pub(super) fn most(spec: &Value) -> u64 {
    let limits = |one: &&Value| {
        one["whenUnsatisfiable"] == "DoNotSchedule"
            && one["topologyKey"] == HOSTNAME
            && one["minDomains"] == i32::MAX
    };
    let mut all = items(&spec["topologySpreadConstraints"]);
    let limit = all.find(limits);
    limit.and_then(|one| one["maxSkew"].as_u64()).unwrap_or(0)
}
