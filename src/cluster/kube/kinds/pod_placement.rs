//! Validation of the scheduling fields of `PodSpec`: affinity, tolerations and topology spread constraints.

use serde_json::Value;

use crate::field::{Causes, Path};
use crate::json::{has, is_non_empty, items, text};
use crate::kinds::checks::validate_label_selector;

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

pub(super) fn validate(spec: &Value, path: &Path, causes: &mut Causes) {
    validate_tolerations(spec, &path.child("tolerations"), causes);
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
}

fn validate_tolerations(spec: &Value, path: &Path, causes: &mut Causes) {
    for (index, toleration) in items(spec, "tolerations").iter().enumerate() {
        let at = path.index(index);
        let key = text(toleration, "key");
        if key.is_empty() && text(toleration, "operator") != "Exists" {
            let value = text(toleration, "operator");
            let message = "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
            causes.invalid(&at.child("operator"), value, message);
        }
        if text(toleration, "operator") == "Exists" && is_non_empty(toleration, "value") {
            let value = text(toleration, "value");
            causes.invalid(
                &at.child("operator"),
                value,
                "value must be empty when `operator` is 'Exists'",
            );
        }
        if has(toleration, "tolerationSeconds") && text(toleration, "effect") != "NoExecute" {
            let value = text(toleration, "effect");
            let message = "effect must be 'NoExecute' when `tolerationSeconds` is set";
            causes.invalid(&at.child("effect"), value, message);
        }
    }
}
