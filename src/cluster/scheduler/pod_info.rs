//! A pod's scheduling requirements, parsed once from its spec.
//!
//! Filtering and scoring read nothing else of a pod. The defaults are those of kube-scheduler, and
//! `matchLabelKeys` are resolved here.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{
    NodeSelectorTerm, Pod, PodAffinityTerm, PodSpec, PreferredSchedulingTerm, Toleration,
    TopologySpreadConstraint,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use orc_base::Time;
use orc_kube::selector::{self, Labels};
use orc_reconcile::object::ResourceExt;
use orc_swarm::keys::LAYERS_NODE;

use crate::predecessors::Replica;
use crate::resources::Resources;

/// A pod as the scheduler sees it.
#[derive(Debug, Clone, Default)]
pub struct PodInfo {
    pub uid: String,
    pub namespace: String,
    pub name: String,
    /// `spec.priority`. Higher priorities are scheduled first.
    pub priority: i32,
    /// Among pods of equal priority, older ones are scheduled first.
    pub created: Time,
    /// The pod's resource requests.
    pub resources: Resources,
    pub labels: Labels,
    /// The UID of the pod's controller. Pods with the same owner are spread across nodes.
    pub(crate) owner: Option<String>,
    pub(crate) tolerations: Vec<Toleration>,
    pub(crate) node_selector: Labels,
    /// The required node affinity terms, one of which must match. `None` if there are no requirements.
    pub(crate) node_terms: Option<Vec<NodeSelectorTerm>>,
    pub(crate) node_preferences: Vec<PreferredSchedulingTerm>,
    pub ports: Vec<HostPort>,
    pub(crate) affinity_terms: Vec<AffinityTerm>,
    pub(crate) anti_affinity_terms: Vec<AffinityTerm>,
    /// Preferred pod affinity terms with their weights. A negative weight means anti-affinity.
    pub(crate) preferred_terms: Vec<(i64, AffinityTerm)>,
    pub(crate) spread: Vec<SpreadConstraint>,
    /// The single node that a `metadata.name` field selector allows, as on DaemonSet pods.
    pub(crate) only_node: Option<String>,
    /// The pod's volumes, each with the nodes that hold its data.
    pub volumes: Vec<(String, Vec<String>)>,
    /// A terminating pod still holds its resources, but no longer counts for affinity or spread.
    pub terminating: bool,
    pub replica: Option<Replica>,
    /// The node that has the files of the pod's stopped predecessor. It wins if the pod fits.
    pub(crate) layers_node: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPort {
    pub(crate) address: String,
    pub(crate) protocol: String,
    pub(crate) port: i32,
}

impl HostPort {
    pub fn conflicts_with(&self, other: &Self) -> bool {
        let any = |port: &Self| matches!(port.address.as_str(), "0.0.0.0" | "::");
        (self.port, &self.protocol) == (other.port, &other.protocol)
            && (any(self) || any(other) || self.address == other.address)
    }
}

/// A pod affinity or anti-affinity term: the selected pods and the topology key.
#[derive(Debug, Clone)]
pub(crate) struct AffinityTerm {
    pub(crate) pods: PodSelector,
    pub(crate) topology_key: String,
}

/// Selects pods by label within a set of namespaces.
#[derive(Debug, Clone)]
pub(crate) struct PodSelector {
    pub(crate) selector: Option<LabelSelector>,
    pub(crate) namespaces: BTreeSet<String>,
    pub(crate) namespace_selector: Option<LabelSelector>,
}

/// A topology spread constraint.
#[derive(Debug, Clone)]
pub(crate) struct SpreadConstraint {
    pub(crate) pods: PodSelector,
    pub(crate) topology_key: String,
    pub(crate) max_skew: i64,
    pub(crate) min_domains: i64,
    pub(crate) required: bool,
    pub(crate) honor_affinity: bool,
    pub(crate) honor_taints: bool,
}

impl PodInfo {
    pub fn new(pod: &Pod) -> Self {
        let empty_spec = PodSpec::default();
        let spec = pod.spec.as_ref().unwrap_or(&empty_spec);
        let affinity = spec.affinity.as_ref();
        let node = affinity.and_then(|affinity| affinity.node_affinity.as_ref());
        let required = node.and_then(|n| {
            n.required_during_scheduling_ignored_during_execution
                .as_ref()
        });
        let node_terms = required.map(|required| required.node_selector_terms.clone());
        let (affinity_terms, anti_affinity_terms, preferred_terms) = pod_affinity_terms(pod, spec);
        Self {
            uid: pod.uid().to_owned(),
            namespace: pod.namespace().to_owned(),
            name: pod.name().to_owned(),
            // Deleting a mirror pod frees nothing, so it must never be preempted.
            priority: if orc_kube::pod_rules::is_static(pod.uid()) && spec.node_name.is_some() {
                i32::MAX
            } else {
                spec.priority.unwrap_or_default()
            },
            created: pod.created(),
            resources: Resources::pod_requests(spec),
            labels: pod.labels().clone(),
            owner: pod.controller().map(|owner| owner.uid.clone()),
            tolerations: spec.tolerations.clone().unwrap_or_default(),
            node_selector: spec.node_selector.clone().unwrap_or_default(),
            only_node: node_terms.as_deref().and_then(only_node),
            node_terms,
            node_preferences: node
                .and_then(|n| {
                    n.preferred_during_scheduling_ignored_during_execution
                        .clone()
                })
                .unwrap_or_default(),
            ports: host_ports(spec),
            affinity_terms,
            anti_affinity_terms,
            preferred_terms,
            spread: spec
                .topology_spread_constraints
                .iter()
                .flatten()
                .map(|constraint| spread(pod, constraint))
                .collect(),
            volumes: Vec::new(),
            terminating: pod.is_terminating(),
            replica: Replica::of(pod),
            layers_node: pod.annotations().get(LAYERS_NODE).cloned(),
        }
    }

    /// `namespace/name`.
    pub fn namespaced_name(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }
}

impl PodSelector {
    /// Whether `pod` is selected. `namespace_labels` are the labels of its namespace.
    pub(crate) fn matches(&self, pod: &PodInfo, namespace_labels: Option<&Labels>) -> bool {
        let by_label = || {
            let selector = self.namespace_selector.as_ref();
            matches!((selector, namespace_labels), (Some(s), Some(l)) if selector::matches(s, l))
        };
        let selected = |selector| selector::matches(selector, &pod.labels);
        (self.namespaces.contains(&pod.namespace) || by_label())
            && self.selector.as_ref().is_some_and(selected)
    }

    /// A cache key that identifies the selector.
    pub(crate) fn key(&self) -> String {
        let text = |selector: &Option<LabelSelector>| {
            serde_json::to_string(selector).expect("a label selector serializes to JSON")
        };
        let names = self.namespaces.iter().map(String::as_str);
        let names = names.collect::<Vec<_>>().join(",");
        format!(
            "{names} {} {}",
            text(&self.namespace_selector),
            text(&self.selector)
        )
    }
}

fn pod_affinity_terms(
    pod: &Pod,
    spec: &PodSpec,
) -> (
    Vec<AffinityTerm>,
    Vec<AffinityTerm>,
    Vec<(i64, AffinityTerm)>,
) {
    let affinity = spec.affinity.as_ref();
    let pod_affinity = affinity.and_then(|affinity| affinity.pod_affinity.as_ref());
    let anti_affinity = affinity.and_then(|affinity| affinity.pod_anti_affinity.as_ref());
    let convert = |terms: Option<&Vec<PodAffinityTerm>>| -> Vec<AffinityTerm> {
        terms
            .into_iter()
            .flatten()
            .map(|t| affinity_term(pod, t))
            .collect()
    };
    let affinity_terms = convert(pod_affinity.and_then(|w| {
        w.required_during_scheduling_ignored_during_execution
            .as_ref()
    }));
    let anti_affinity_terms = convert(anti_affinity.and_then(|w| {
        w.required_during_scheduling_ignored_during_execution
            .as_ref()
    }));
    let preferred_affinity = pod_affinity.and_then(|w| {
        w.preferred_during_scheduling_ignored_during_execution
            .as_ref()
    });
    let preferred_anti_affinity = anti_affinity.and_then(|w| {
        w.preferred_during_scheduling_ignored_during_execution
            .as_ref()
    });
    let preferred_terms = preferred_affinity
        .into_iter()
        .flatten()
        .map(|preferred| {
            (
                i64::from(preferred.weight),
                affinity_term(pod, &preferred.pod_affinity_term),
            )
        })
        .chain(
            preferred_anti_affinity
                .into_iter()
                .flatten()
                .map(|preferred| {
                    (
                        -i64::from(preferred.weight),
                        affinity_term(pod, &preferred.pod_affinity_term),
                    )
                }),
        )
        .collect();
    (affinity_terms, anti_affinity_terms, preferred_terms)
}

fn affinity_term(pod: &Pod, term: &PodAffinityTerm) -> AffinityTerm {
    let mut namespaces: BTreeSet<String> = term.namespaces.iter().flatten().cloned().collect();
    if namespaces.is_empty() && term.namespace_selector.is_none() {
        namespaces.insert(pod.namespace().to_owned());
    }
    let mut selector = term.label_selector.clone();
    let keys = term.match_label_keys.iter().flatten();
    let mismatch_keys = term.mismatch_label_keys.iter().flatten();
    if let Some(selector) = &mut selector {
        add_label_requirements(selector, pod.labels(), "In", keys);
        add_label_requirements(selector, pod.labels(), "NotIn", mismatch_keys);
    }
    AffinityTerm {
        pods: PodSelector {
            selector,
            namespaces,
            namespace_selector: term.namespace_selector.clone(),
        },
        topology_key: term.topology_key.clone(),
    }
}

fn spread(pod: &Pod, constraint: &TopologySpreadConstraint) -> SpreadConstraint {
    let mut selector = constraint.label_selector.clone();
    if let Some(selector) = &mut selector {
        let keys = constraint.match_label_keys.iter().flatten();
        add_label_requirements(selector, pod.labels(), "In", keys);
    }
    let honor =
        |policy: &Option<String>, default: &str| policy.as_deref().unwrap_or(default) == "Honor";
    SpreadConstraint {
        pods: PodSelector {
            selector,
            namespaces: BTreeSet::from([pod.namespace().to_owned()]),
            namespace_selector: None,
        },
        topology_key: constraint.topology_key.clone(),
        max_skew: i64::from(constraint.max_skew),
        min_domains: i64::from(constraint.min_domains.unwrap_or(1)),
        required: constraint.when_unsatisfiable == "DoNotSchedule",
        honor_affinity: honor(&constraint.node_affinity_policy, "Honor"),
        honor_taints: honor(&constraint.node_taints_policy, "Ignore"),
    }
}

/// For each of `keys` that the pod has as a label, adds a requirement on the pod's own value.
fn add_label_requirements<'k>(
    selector: &mut LabelSelector,
    pod_labels: &Labels,
    operator: &str,
    keys: impl Iterator<Item = &'k String>,
) {
    for key in keys {
        if let Some(value) = pod_labels.get(key) {
            let requirement = LabelSelectorRequirement {
                key: key.clone(),
                operator: operator.to_owned(),
                values: Some(vec![value.clone()]),
            };
            let expressions = selector.match_expressions.get_or_insert_default();
            if !expressions.contains(&requirement) {
                expressions.push(requirement);
            }
        }
    }
}

fn host_ports(spec: &PodSpec) -> Vec<HostPort> {
    let on_host = spec.host_network == Some(true);
    let sidecars = spec.init_containers.iter().flatten();
    let sidecars = sidecars.filter(|c| c.restart_policy.as_deref() == Some("Always"));
    let ports = spec.containers.iter().chain(sidecars);
    ports
        .flat_map(|container| container.ports.iter().flatten())
        .filter_map(|port| {
            let number = match on_host {
                true => Some(port.host_port.unwrap_or(port.container_port)),
                false => port.host_port,
            };
            Some(HostPort {
                address: match port.host_ip.as_deref() {
                    None | Some("") => "0.0.0.0".to_owned(),
                    Some(address) => address.to_owned(),
                },
                protocol: port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
                port: number.filter(|number| *number > 0)?,
            })
        })
        .collect()
}

/// The node name, if the terms can only match one node.
fn only_node(terms: &[NodeSelectorTerm]) -> Option<String> {
    let [term] = terms else { return None };
    let field = term
        .match_fields
        .iter()
        .flatten()
        .find(|field| field.key == "metadata.name" && field.operator == "In")?;
    match field.values.as_deref() {
        Some([name]) => Some(name.clone()),
        _ => None,
    }
}
