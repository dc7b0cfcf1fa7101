//! Which nodes a DaemonSet runs on, and how a pod is tied to its node.

use k8s_openapi::api::apps::v1::DaemonSetSpec;
use k8s_openapi::api::core::v1::{
    Node, NodeSelectorRequirement, NodeSelectorTerm, PodSpec, Taint, Toleration,
};
use orc_reconcile::predicates::{matches_node_affinity, tolerated};
use orc_swarm::keys::DRAINED;

/// The taints that all daemon pods tolerate, so that they run whatever state the node is in.
const TOLERATED_TAINTS: [(&str, &str); 6] = [
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
];
/// A pod on the host's network does not need the cluster's, and may be the one that sets it up.
const NO_NETWORK: (&str, &str) = ("node.kubernetes.io/network-unavailable", "NoSchedule");

/// Whether a daemon pod should be scheduled on the node, and whether an existing one may keep running.
pub(super) fn node_eligibility(spec: &DaemonSetSpec, node: &Node) -> (bool, bool) {
    let empty = PodSpec::default();
    let pod = spec.template.spec.as_ref().unwrap_or(&empty);
    if !matches_node_affinity(pod, node) {
        return (false, false);
    }
    let mut tolerations = pod.tolerations.clone().unwrap_or_default();
    tolerations.extend(daemon_tolerations(pod));
    let has_untolerated = |effect: &str| {
        let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_ref());
        let mut taints = taints.into_iter().flatten().filter(|t| t.effect == effect);
        taints.any(|taint: &Taint| {
            !tolerations
                .iter()
                .any(|toleration| tolerated(toleration, taint))
        })
    };
    let may_stay = !has_untolerated("NoExecute");
    (may_stay && !has_untolerated("NoSchedule"), may_stay)
}

fn daemon_tolerations(pod: &PodSpec) -> impl Iterator<Item = Toleration> + use<> {
    // A drained node needs its CSI drivers to unmount the volumes of the pods that leave.
    let mut host_paths = pod
        .volumes
        .iter()
        .flatten()
        .flat_map(|volume| &volume.host_path);
    let is_plugin = host_paths.any(|source| source.path.starts_with("/var/lib/kubelet/plugins"));
    TOLERATED_TAINTS
        .into_iter()
        .chain((pod.host_network == Some(true)).then_some(NO_NETWORK))
        .chain(is_plugin.then_some((DRAINED, "NoExecute")))
        .map(|(key, effect)| Toleration {
            key: Some(key.to_owned()),
            operator: Some("Exists".to_owned()),
            effect: Some(effect.to_owned()),
            ..Toleration::default()
        })
}

/// Narrows the required node affinity to this one node, and adds the daemon tolerations. The terms keep their
/// expressions, from which a service's task gets its constraints.
pub(super) fn pin_to_node(spec: &mut PodSpec, node: &str) {
    let affinity = spec.affinity.get_or_insert_default();
    let affinity = affinity.node_affinity.get_or_insert_default();
    let required = affinity
        .required_during_scheduling_ignored_during_execution
        .get_or_insert_default();
    if required.node_selector_terms.is_empty() {
        required
            .node_selector_terms
            .push(NodeSelectorTerm::default());
    }
    for term in &mut required.node_selector_terms {
        term.match_fields = Some(vec![NodeSelectorRequirement {
            key: "metadata.name".to_owned(),
            operator: "In".to_owned(),
            values: Some(vec![node.to_owned()]),
        }]);
    }
    for toleration in daemon_tolerations(spec) {
        let all = spec.tolerations.get_or_insert_default();
        // The template's own toleration of the taint must not limit how long the pod stays.
        let same = all.iter_mut().find(|other| {
            (&other.key, &other.operator, &other.effect)
                == (&toleration.key, &toleration.operator, &toleration.effect)
        });
        match same {
            Some(other) => *other = toleration,
            None => all.push(toleration),
        }
    }
}
