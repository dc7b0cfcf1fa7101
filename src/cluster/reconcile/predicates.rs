//! Pod-to-node predicates that are also used outside the scheduler.

use k8s_openapi::api::core::v1::{Node, NodeSelectorTerm, PodSpec, Taint, Toleration};
use orc_kube::selector::{Labels, holds};

use crate::object::ResourceExt;

/// Whether a node matches a pod's `nodeName`, `nodeSelector` and required node affinity.
pub fn matches_node_affinity(spec: &PodSpec, node: &Node) -> bool {
    let mut selector = spec.node_selector.iter().flatten();
    let named = spec.node_name.as_deref().unwrap_or_default();
    let required = spec
        .affinity
        .as_ref()
        .and_then(|affinity| affinity.node_affinity.as_ref())
        .and_then(|node| {
            node.required_during_scheduling_ignored_during_execution
                .as_ref()
        });
    (named.is_empty() || named == node.name())
        && selector.all(|(key, value)| node.labels().get(key) == Some(value))
        && required.is_none_or(|required| {
            let mut terms = required.node_selector_terms.iter();
            terms.any(|term| term_matches(node.name(), node.labels(), term))
        })
}

/// Whether a toleration matches a taint. An empty key with `Exists` matches all keys, and an empty effect
/// matches all effects.
pub fn tolerated(toleration: &Toleration, taint: &Taint) -> bool {
    let value = taint.value.as_deref().unwrap_or_default();
    let wanted = toleration.value.as_deref().unwrap_or_default();
    let key = toleration.key.as_deref().unwrap_or_default();
    let effect = toleration.effect.as_deref().unwrap_or_default();
    let compared = |by: fn(&i64, &i64) -> bool| matches!((value.parse(), wanted.parse()), (Ok(value), Ok(wanted)) if by(&value, &wanted));
    (effect.is_empty() || effect == taint.effect)
        && match toleration.operator.as_deref().unwrap_or("Equal") {
            "Exists" => key.is_empty() || key == taint.key,
            "Equal" | "" => key == taint.key && value == wanted,
            "Gt" => key == taint.key && compared(i64::gt),
            "Lt" => key == taint.key && compared(i64::lt),
            _ => false,
        }
}

/// Whether a node, given by name and labels, matches a node affinity term. An empty term matches no node.
pub fn term_matches(name: &str, labels: &Labels, term: &NodeSelectorTerm) -> bool {
    let expressions = term.match_expressions.as_deref().unwrap_or_default();
    let fields = term.match_fields.as_deref().unwrap_or_default();
    !(expressions.is_empty() && fields.is_empty())
        && expressions.iter().all(|e| {
            let value = labels.get(&e.key).map(String::as_str);
            holds(&e.operator, value, e.values.as_deref().unwrap_or_default())
        })
        && fields.iter().all(|field| {
            field.key == "metadata.name"
                && holds(
                    &field.operator,
                    Some(name),
                    field.values.as_deref().unwrap_or_default(),
                )
        })
}
