//! Pod-to-node predicates that are also used outside the scheduler.

use k8s_openapi::api::core::v1::{Node, PodSpec};

use crate::object::ResourceExt;
pub(crate) use crate::sched::filter::{term_matches, tolerated};

/// Whether a node matches a pod's `nodeName`, `nodeSelector` and required node affinity.
pub(crate) fn matches_node_affinity(spec: &PodSpec, node: &Node) -> bool {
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
