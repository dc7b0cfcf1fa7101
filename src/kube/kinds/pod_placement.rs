//! Checks of the fields of `PodSpec` that the scheduler reads: affinity, tolerations and topology spread.

use serde_json::Value;

use crate::field::{Causes, Path};
use crate::json::{has, holds, items, text};
use crate::kinds::checks::{label_selector, one_of};
use crate::names;

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

pub(super) fn validate(spec: &Value, path: &Path, causes: &mut Causes) {
    tolerations(spec, &path.child("tolerations"), causes);
    spread(spec, &path.child("topologySpreadConstraints"), causes);
    let (nodes, at) = (
        &spec["affinity"]["nodeAffinity"],
        path.child("affinity.nodeAffinity"),
    );
    for (index, term) in items(&nodes[REQUIRED], "nodeSelectorTerms")
        .iter()
        .enumerate()
    {
        node_term(
            term,
            &at.child(REQUIRED).child("nodeSelectorTerms").index(index),
            causes,
        );
    }
    for (index, term) in items(nodes, PREFERRED).iter().enumerate() {
        node_term(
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
            pod_term(term, &at.child(REQUIRED).index(index), causes);
        }
        for (index, term) in items(pods, PREFERRED).iter().enumerate() {
            pod_term(
                &term["podAffinityTerm"],
                &at.child(PREFERRED).index(index).child("podAffinityTerm"),
                causes,
            );
        }
    }
}

fn node_term(term: &Value, path: &Path, causes: &mut Causes) {
    for (index, expression) in items(term, "matchExpressions").iter().enumerate() {
        let at = path.child("matchExpressions").index(index);
        match (text(expression, "operator"), holds(expression, "values")) {
            ("In" | "NotIn" | "Gt" | "Lt", true) | ("Exists" | "DoesNotExist", false) => {}
            ("In" | "NotIn" | "Gt" | "Lt", false) => {
                causes.required(
                    &at.child("values"),
                    "must be specified when `operator` is 'In' or 'NotIn'",
                );
            }
            ("Exists" | "DoesNotExist", true) => {
                let why = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
                causes.forbidden(&at.child("values"), why);
            }
            (other, _) => causes.invalid(
                &at.child("operator"),
                other,
                "not a valid selector operator",
            ),
        }
    }
}

fn pod_term(term: &Value, path: &Path, causes: &mut Causes) {
    for field in ["labelSelector", "namespaceSelector"] {
        label_selector(&term[field], &path.child(field), causes);
    }
    if !holds(term, "topologyKey") {
        causes.required(&path.child("topologyKey"), "can not be empty");
    }
}

fn tolerations(spec: &Value, path: &Path, causes: &mut Causes) {
    for (index, toleration) in items(spec, "tolerations").iter().enumerate() {
        let at = path.index(index);
        let key = text(toleration, "key");
        if !key.is_empty() {
            causes.check(&at.child("key"), key, names::qualified(key));
        } else if text(toleration, "operator") != "Exists" {
            let shown = text(toleration, "operator");
            let why = "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
            causes.invalid(&at.child("operator"), shown, why);
        }
        one_of(
            &toleration["operator"],
            &["", "Equal", "Exists"],
            &at.child("operator"),
            causes,
        );
        if text(toleration, "operator") == "Exists" && holds(toleration, "value") {
            let shown = text(toleration, "value");
            causes.invalid(
                &at.child("operator"),
                shown,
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
            let shown = text(toleration, "effect");
            let why = "effect must be 'NoExecute' when `tolerationSeconds` is set";
            causes.invalid(&at.child("effect"), shown, why);
        }
    }
}

fn spread(spec: &Value, path: &Path, causes: &mut Causes) {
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
