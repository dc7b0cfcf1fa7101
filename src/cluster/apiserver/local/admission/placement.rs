//! Completes a new pod with what follows from its placement: label keys in its selectors, the condition of a
//! gated pod, and the topology labels of its node.

use async_trait::async_trait;
use orc_kube::json::{items, items_mut, strings};
use orc_kube::kinds::{NODE, POD};
use orc_kube::{Object, Objects, Reason, Result, Target, format_time};
use serde_json::{Value, json};

use crate::local::admission::request::{Plugin, Request};

const TOPOLOGY_LABELS: [&str; 2] = [
    "topology.kubernetes.io/region",
    "topology.kubernetes.io/zone",
];

pub(super) struct Placement;

#[async_trait]
impl Plugin for Placement {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.creates(&POD)
    }

    async fn mutate(&self, request: &Request<'_>, pod: &mut Object) -> Result<()> {
        let labels = pod.get(&["metadata", "labels"]).clone();
        if let Some(spec) = pod.field_mut("spec") {
            merge_all_label_keys(spec, &labels);
        }
        if !pod.list(&["spec", "schedulingGates"]).is_empty() {
            let condition = json!({
                "type": "PodScheduled", "status": "False", "reason": "SchedulingGated",
                "message": "Scheduling is blocked due to non-empty scheduling gates",
                "lastProbeTime": null, "lastTransitionTime": format_time(request.cluster.clock.now()),
            });
            pod.set(&["status", "conditions"], vec![condition]);
        }
        copy_topology_labels(request.objects, pod).await
    }
}

/// Lets a pod read its zone and region through the downward API. A Swarm task's labels are its user's.
pub(crate) async fn copy_topology_labels(objects: &dyn Objects, pod: &mut Object) -> Result<()> {
    let name = pod.text(&["spec", "nodeName"]);
    let is_task = pod.annotation(orc_kube::swarm_keys::EXTRAS).is_some();
    if is_task || !orc_kube::names::subdomain(name).is_empty() {
        return Ok(());
    }
    let node = match objects.get(&Target::new(&NODE, "", name), "0").await {
        Err(status) if status.reason() == Reason::NotFound => return Ok(()),
        found => found?,
    };
    for key in TOPOLOGY_LABELS {
        if let Some(value) = node.label(key) {
            pod.set(&["metadata", "labels", key], value);
        }
    }
    Ok(())
}

fn merge_all_label_keys(spec: &mut Value, labels: &Value) {
    for constraint in items_mut(spec, "topologySpreadConstraints") {
        merge_label_keys(constraint, labels);
    }
    for pointer in ["/affinity/podAffinity", "/affinity/podAntiAffinity"] {
        let Some(affinity) = spec.pointer_mut(pointer) else {
            continue;
        };
        for term in items_mut(affinity, "requiredDuringSchedulingIgnoredDuringExecution") {
            merge_label_keys(term, labels);
        }
        let preferred =
            items_mut(affinity, "preferredDuringSchedulingIgnoredDuringExecution").iter_mut();
        for term in preferred.filter_map(|weighted| weighted.get_mut("podAffinityTerm")) {
            merge_label_keys(term, labels);
        }
    }
}

fn merge_label_keys(term: &mut Value, labels: &Value) {
    let mut expressions = items(&term["labelSelector"], "matchExpressions").to_vec();
    for (field, operator) in [("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")] {
        for key in strings(term, field).filter(|key| labels[key].is_string()) {
            let expression = json!({ "key": key, "operator": operator, "values": [labels[key]] });
            if !expressions.contains(&expression) {
                expressions.push(expression);
            }
        }
    }
    if !expressions.is_empty() && term["labelSelector"].is_object() {
        term["labelSelector"]["matchExpressions"] = expressions.into();
    }
}
