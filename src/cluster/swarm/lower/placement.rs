//! Converts a service's placement constraints, spread preferences and replicas-per-node limit to pod
//! scheduling rules.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, NodeAffinity, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm,
    TopologySpreadConstraint,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use orc_base::{Error, Result};
use orc_host::image::platform::architecture;
use orc_host::swarm::TaskSpec;
use orc_kube::selector::Labels;

use crate::lower::container::{non_default, saturating_i32};
use crate::lower::platforms::{self, ARCH, OS};
use crate::node_labels::encode;

pub const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
const CONTROL_PLANE_LABEL: &str = "node-role.kubernetes.io/control-plane";

/// Builds the node affinity, or `None` if the pod may run anywhere. `nodes` maps node IDs to names.
pub fn affinity(task: &TaskSpec, nodes: &BTreeMap<String, String>) -> Result<Option<Affinity>> {
    let (mut labels, mut fields) = (Vec::new(), Vec::new());
    for text in &task.constraints {
        match parse_constraint(text, nodes)? {
            Term::Label(term) => labels.push(term),
            Term::Field(term) => fields.push(term),
        }
    }
    for (key, value) in platform_labels(task.container.platform.as_deref()) {
        labels.push(requirement(key, "In", Some(&value)));
    }
    labels.extend(platforms::requirements(task)?);
    let term = NodeSelectorTerm {
        match_expressions: non_default(labels),
        match_fields: non_default(fields),
    };
    Ok(non_default(term).map(|term| Affinity {
        node_affinity: Some(NodeAffinity {
            required_during_scheduling_ignored_during_execution: Some(NodeSelector {
                node_selector_terms: vec![term],
            }),
            ..Default::default()
        }),
        ..Default::default()
    }))
}

fn requirement(key: &str, operator: &str, value: Option<&str>) -> NodeSelectorRequirement {
    NodeSelectorRequirement {
        key: key.to_owned(),
        operator: operator.to_owned(),
        values: value.map(|value| vec![value.to_owned()]),
    }
}

/// Whether a node meets a constraint.
pub fn node_matches(text: &str, node: &orc_host::swarm::Node) -> Result<bool> {
    let names = [(node.id.clone(), node.name.clone())].into();
    let (Term::Label(term) | Term::Field(term)) = parse_constraint(text, &names)?;
    let labels = BTreeMap::from_iter(
        node.spec
            .labels
            .iter()
            .map(|(key, value)| encode(key, value)),
    );
    let value = match term.key.as_str() {
        HOSTNAME_LABEL | "metadata.name" => Some(node.name.as_str()),
        OS => Some("linux"),
        ARCH => Some(architecture(&node.architecture)),
        CONTROL_PLANE_LABEL => node.spec.is_manager.then_some(""),
        key => labels.get(key).map(String::as_str),
    };
    let expected = term.values.iter().flatten().next();
    let is_equal = value == Some(expected.map_or("", String::as_str));
    Ok(is_equal == matches!(term.operator.as_str(), "In" | "Exists"))
}

pub(super) enum Term {
    Label(NodeSelectorRequirement),
    Field(NodeSelectorRequirement),
}

/// Parses a constraint such as `node.labels.zone == a` or `node.role != manager`.
pub(super) fn parse_constraint(text: &str, nodes: &BTreeMap<String, String>) -> Result<Term> {
    let invalid = |reason: &str| Error::invalid(format!("invalid constraint `{text}`: {reason}"));
    let (attribute, value, is_equal) = match (text.split_once("=="), text.split_once("!=")) {
        (Some((attribute, value)), _) => (attribute.trim(), value.trim(), true),
        (None, Some((attribute, value))) => (attribute.trim(), value.trim(), false),
        (None, None) => return Err(invalid("expected operator `==` or `!=`")),
    };
    if attribute.is_empty() || value.is_empty() {
        return Err(invalid("missing key or value"));
    }
    let operator = if is_equal { "In" } else { "NotIn" };
    let label = |key: &str, value: &str| Term::Label(requirement(key, operator, Some(value)));
    Ok(match attribute {
        "node.id" => {
            // An unknown ID is kept as it is, so it matches no node name.
            let name = nodes.get(value).map_or(value, String::as_str);
            Term::Field(requirement("metadata.name", operator, Some(name)))
        }
        "node.hostname" => label(HOSTNAME_LABEL, value),
        "node.platform.os" => label(OS, value),
        "node.platform.arch" => label(ARCH, architecture(value)),
        "node.role" => {
            let manager = match value {
                "manager" => is_equal,
                "worker" => !is_equal,
                _ => return Err(invalid("the role must be `manager` or `worker`")),
            };
            let operator = if manager { "Exists" } else { "DoesNotExist" };
            Term::Label(requirement(CONTROL_PLANE_LABEL, operator, None))
        }
        _ => {
            let key = label_key(attribute).ok_or_else(|| {
                invalid(
                    "unknown key: use node.id, node.hostname, node.role, node.platform.os, node.platform.arch, node.labels or engine.labels",
                )
            })?;
            let (key, value) = encode(key, value);
            label(&key, &value)
        }
    })
}

/// The key in `node.labels.KEY` and `engine.labels.KEY`.
fn label_key(text: &str) -> Option<&str> {
    let key = text
        .strip_prefix("node.labels.")
        .or_else(|| text.strip_prefix("engine.labels."))?;
    (!key.is_empty()).then_some(key)
}

/// Converts a platform such as `linux/amd64` to node labels.
fn platform_labels(platform: Option<&str>) -> impl Iterator<Item = (&'static str, String)> {
    let mut parts = platform.unwrap_or_default().split('/');
    let (os, arch) = (parts.next(), parts.next());
    let arch = arch.map(architecture);
    [(OS, os), (ARCH, arch)]
        .into_iter()
        .filter_map(|(key, value)| Some((key, value.filter(|text| !text.is_empty())?.to_owned())))
        .collect::<Vec<_>>()
        .into_iter()
}

/// Builds the topology spread constraints for the pods of `selector`. As in Docker, a preference that is not a
/// node label has no effect.
pub(super) fn spread(task: &TaskSpec, selector: &Labels) -> Vec<TopologySpreadConstraint> {
    let spread_over = |key: &str, when_unsatisfiable: &str| TopologySpreadConstraint {
        max_skew: 1,
        topology_key: key.to_owned(),
        when_unsatisfiable: when_unsatisfiable.to_owned(),
        label_selector: Some(LabelSelector {
            match_labels: Some(selector.clone()),
            match_expressions: None,
        }),
        ..Default::default()
    };
    let mut constraints = Vec::new();
    for text in &task.spread {
        let key = match text.as_str() {
            "node.hostname" | "node.id" => HOSTNAME_LABEL,
            "node.platform.arch" => ARCH,
            "node.platform.os" => OS,
            text => match label_key(text) {
                Some(key) => key,
                None => continue,
            },
        };
        constraints.push(spread_over(&encode(key, "").0, "ScheduleAnyway"));
    }
    if task.max_per_node > 0 {
        // With fewer domains than `minDomains`, the global minimum counts as 0, so `maxSkew` limits the pods
        // per node.
        constraints.push(TopologySpreadConstraint {
            max_skew: saturating_i32(task.max_per_node),
            min_domains: Some(i32::MAX),
            ..spread_over(HOSTNAME_LABEL, "DoNotSchedule")
        });
    }
    constraints
}
