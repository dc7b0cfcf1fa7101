//! Validation of the scheduling fields of `PodSpec`: affinity, tolerations and topology spread constraints.

use serde_json::Value;

use crate::field::{Causes, Path};
use crate::json::{has, is_non_empty, items, text};
use crate::kinds::checks::{one_of, validate_label_selector};
use crate::names;

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

pub(super) fn validate(spec: &Value, path: &Path, causes: &mut Causes) {
    validate_tolerations(spec, &path.child("tolerations"), causes);
    validate_topology_spread(spec, &path.child("topologySpreadConstraints"), causes);
    let (nodes, at) = (
        &spec["affinity"]["nodeAffinity"],
        path.child("affinity.nodeAffinity"),
    );
    for (index, term) in items(&nodes[REQUIRED], "nodeSelectorTerms")
        .iter()
        .enumerate()
    {
        validate_node_selector_term(
            term,
            &at.child(REQUIRED).child("nodeSelectorTerms").index(index),
            causes,
        );
    }
    for (index, term) in items(nodes, PREFERRED).iter().enumerate() {
        validate_node_selector_term(
            &term["preference"],
            &at.child(PREFERRED).index(index).child("preference"),
            causes,
        );
    }
    for field in ["podAffinity", "podAntiAffinity"] {
        let (pods, at) = (
            &spec["affinity"][field],
            path.child("affinity").child(field),
        );
        for (index, term) in items(pods, REQUIRED).iter().enumerate() {
            validate_pod_affinity_term(term, &at.child(REQUIRED).index(index), causes);
        }
        for (index, term) in items(pods, PREFERRED).iter().enumerate() {
            validate_pod_affinity_term(
                &term["podAffinityTerm"],
                &at.child(PREFERRED).index(index).child("podAffinityTerm"),
                causes,
            );
        }
    }
}

fn validate_node_selector_term(term: &Value, path: &Path, causes: &mut Causes) {
    for (index, expression) in items(term, "matchExpressions").iter().enumerate() {
        let at = path.child("matchExpressions").index(index);
        match (
            text(expression, "operator"),
            is_non_empty(expression, "values"),
        ) {
            ("In" | "NotIn" | "Gt" | "Lt", true) | ("Exists" | "DoesNotExist", false) => {}
            ("In" | "NotIn" | "Gt" | "Lt", false) => {
                causes.required(
                    &at.child("values"),
                    "must be specified when `operator` is 'In' or 'NotIn'",
                );
            }
            ("Exists" | "DoesNotExist", true) => {
                let message = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
                causes.forbidden(&at.child("values"), message);
            }
            (other, _) => causes.invalid(
                &at.child("operator"),
                other,
                "not a valid selector operator",
            ),
        }
    }
}

fn validate_pod_affinity_term(term: &Value, path: &Path, causes: &mut Causes) {
    for field in ["labelSelector", "namespaceSelector"] {
        validate_label_selector(&term[field], &path.child(field), causes);
    }
    if !is_non_empty(term, "topologyKey") {
        causes.required(&path.child("topologyKey"), "can not be empty");
    }
}

fn validate_tolerations(spec: &Value, path: &Path, causes: &mut Causes) {
    for (index, toleration) in items(spec, "tolerations").iter().enumerate() {
        let at = path.index(index);
        let key = text(toleration, "key");
        if !key.is_empty() {
            causes.check(&at.child("key"), key, names::qualified(key));
        } else if text(toleration, "operator") != "Exists" {
            let value = text(toleration, "operator");
            let message = "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
            causes.invalid(&at.child("operator"), value, message);
        }
        one_of(
            &toleration["operator"],
            &["", "Equal", "Exists"],
            &at.child("operator"),
            causes,
        );
        if text(toleration, "operator") == "Exists" && is_non_empty(toleration, "value") {
            let value = text(toleration, "value");
            causes.invalid(
                &at.child("operator"),
                value,
                "value must be empty when `operator` is 'Exists'",
            );
        }
        one_of(
            &toleration["effect"],
            &["", "NoSchedule", "PreferNoSchedule", "NoExecute"],
            &at.child("effect"),
            causes,
        );
        if has(toleration, "tolerationSeconds") && text(toleration, "effect") != "NoExecute" {
            let value = text(toleration, "effect");
            let message = "effect must be 'NoExecute' when `tolerationSeconds` is set";
            causes.invalid(&at.child("effect"), value, message);
        }
    }
}

fn validate_topology_spread(spec: &Value, path: &Path, causes: &mut Causes) {
    for (index, constraint) in crate::json::items(spec, "topologySpreadConstraints")
        .iter()
        .enumerate()
    {
        let at = path.index(index);
        if let Some(skew) = constraint["maxSkew"].as_i64().filter(|skew| *skew < 1) {
            causes.invalid(&at.child("maxSkew"), skew, "must be greater than zero");
        }
        if text(constraint, "topologyKey").is_empty() {
            causes.required(&at.child("topologyKey"), "can not be empty");
        }
        one_of(
            &constraint["whenUnsatisfiable"],
            &["DoNotSchedule", "ScheduleAnyway"],
            &at.child("whenUnsatisfiable"),
            causes,
        );
    }
}
