//! What an update may change in a pod.

use serde_json::{Map, Value};

use crate::field::{Causes, Path};
use crate::json::items;
use crate::kinds::pod_defaults::CONTAINER_FIELDS;
use crate::object::Object;

const REQUIRED_TERMS: [&str; 5] = [
    "spec",
    "affinity",
    "nodeAffinity",
    "requiredDuringSchedulingIgnoredDuringExecution",
    "nodeSelectorTerms",
];

pub(super) fn validate_update(new: &Object, old: &Object, causes: &mut Causes) {
    validate_scheduling_gates(new, old, causes);
    validate_deadline(new, old, causes);
    validate_ephemeral_containers(new, old, causes);
    let is_gated = !old.list(&["spec", "schedulingGates"]).is_empty();
    if is_gated {
        validate_narrowed_placement(new, old, causes);
    }
    for container_field in ["containers", "initContainers"] {
        if new.list(&["spec", container_field]).len() != old.list(&["spec", container_field]).len()
        {
            let path = Path::new("spec").child(container_field);
            causes.forbidden(&path, "pod updates may not add or remove containers");
            return;
        }
    }
    if immutable_spec(new, is_gated) != immutable_spec(old, is_gated) {
        causes.forbidden(
            &Path::new("spec"),
            "pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)",
        );
    }
    let tolerations = tolerations_without_seconds(new);
    if !tolerations_without_seconds(old)
        .iter()
        .all(|toleration| tolerations.contains(toleration))
    {
        let path = Path::new("spec").child("tolerations");
        causes.forbidden(
            &path,
            "existing toleration can not be modified except its tolerationSeconds",
        );
    }
}

/// `tolerationSeconds` is the only field of an existing toleration that an update may change.
fn tolerations_without_seconds(pod: &Object) -> Vec<Value> {
    let mut tolerations = pod.list(&["spec", "tolerations"]).to_vec();
    for toleration in tolerations.iter_mut().filter_map(Value::as_object_mut) {
        toleration.remove("tolerationSeconds");
    }
    tolerations
}

/// Scheduling gates may only be removed.
fn validate_scheduling_gates(new: &Object, old: &Object, causes: &mut Causes) {
    let old_entries = old.list(&["spec", "schedulingGates"]);
    let gates = new.list(&["spec", "schedulingGates"]);
    if !gates.iter().all(|gate| old_entries.contains(gate)) {
        let path = Path::new("spec").child("schedulingGates");
        causes.forbidden(
            &path,
            "only deletion is allowed, but found new scheduling gates",
        );
    }
}

/// The deadline may only be set or shortened.
fn validate_deadline(new: &Object, old: &Object, causes: &mut Causes) {
    let [seconds, old_seconds] =
        [new, old].map(|pod| pod.number(&["spec", "activeDeadlineSeconds"]));
    let message = match (seconds, old_seconds) {
        (None, Some(_)) => "must not update from a positive integer to nil value",
        (Some(new), Some(old)) if new > old => "must be less than or equal to previous value",
        _ => return,
    };
    causes.invalid(&Path::new("spec.activeDeadlineSeconds"), seconds, message);
}

/// Ephemeral containers may only be added, and not to a static pod.
fn validate_ephemeral_containers(new: &Object, old: &Object, causes: &mut Causes) {
    let path = Path::new("spec.ephemeralContainers");
    let [containers, existing] = [new, old].map(|pod| pod.list(&["spec", "ephemeralContainers"]));
    if containers != existing
        && old
            .annotation(crate::pod_rules::MIRROR_ANNOTATION)
            .is_some()
    {
        causes.forbidden(&path, "static pods do not support ephemeral containers");
    }
    for container in existing
        .iter()
        .filter(|container| !containers.contains(container))
    {
        let name = &container["name"];
        let is_kept = containers.iter().any(|other| other["name"] == *name);
        let change = if is_kept { "changed" } else { "removed" };
        causes.forbidden(
            &path,
            &format!("existing ephemeral containers {name} may not be {change}"),
        );
    }
}

/// While a pod has scheduling gates, its choice of nodes may be narrowed. Queueing systems rely on that.
fn validate_narrowed_placement(new: &Object, old: &Object, causes: &mut Causes) {
    let [selector, old_selector] = [new, old].map(|pod| pod.string_map(&["spec", "nodeSelector"]));
    if old_selector
        .iter()
        .any(|(key, value)| selector.get(key) != Some(value))
    {
        causes.invalid(
            &Path::new("spec.nodeSelector"),
            new.get(&["spec", "nodeSelector"]).clone(),
            "only additions to spec.nodeSelector are allowed (no mutations or deletions)",
        );
    }
    let (terms, old_terms) = (new.list(&REQUIRED_TERMS), old.list(&REQUIRED_TERMS));
    let path = Path::new(&REQUIRED_TERMS.join("."));
    if !old_terms.is_empty() && terms.len() != old_terms.len() {
        let message = "no additions/deletions to non-empty NodeSelectorTerms list are allowed";
        return causes.invalid(&path, terms, message);
    }
    for (index, (term, old_term)) in terms.iter().zip(old_terms).enumerate() {
        let extends = |list: &str| items(term, list).starts_with(items(old_term, list));
        // An empty term matches no node, so any addition would widen it.
        let was_empty = old_term.as_object().is_none_or(Map::is_empty);
        if !extends("matchExpressions") || !extends("matchFields") || was_empty && term != old_term
        {
            let message = "only additions are allowed (no mutations or deletions)";
            causes.invalid(&path.index(index), term.clone(), message);
        }
    }
}

/// The part of the spec that an update may not change. The node name and ephemeral containers are set through
/// subresources.
fn immutable_spec(pod: &Object, is_gated: bool) -> Map<String, Value> {
    let mut spec = pod
        .at(&["spec"])
        .and_then(Value::as_object)
        .cloned()
        .unwrap_or_default();
    for mutable_field in [
        "activeDeadlineSeconds",
        "tolerations",
        "ephemeralContainers",
        "schedulingGates",
    ] {
        spec.remove(mutable_field);
    }
    if is_gated {
        spec.remove("nodeSelector");
        if let Some(Value::Object(mut affinity)) = spec.remove("affinity") {
            affinity.remove("nodeAffinity");
            if !affinity.is_empty() {
                spec.insert("affinity".to_owned(), affinity.into());
            }
        }
    }
    for container_field in CONTAINER_FIELDS {
        if let Some(Value::Array(containers)) = spec.get_mut(container_field) {
            for container in containers.iter_mut().filter_map(Value::as_object_mut) {
                container.remove("image");
            }
        }
    }
    spec
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// See `validateOnlyAddedTolerations` in Kubernetes.
    #[test]
    fn update_may_add_tolerations_and_change_their_seconds() {
        let pod = |tolerations: &Value| {
            let mut pod = Object::new("v1", "Pod", "default", "web");
            pod.set(&["spec", "tolerations"], tolerations.clone());
            pod
        };
        let old = pod(&json!([{ "key": "a", "tolerationSeconds": 300 }]));
        for (tolerations, is_valid) in [
            (json!([{ "key": "a", "tolerationSeconds": 10 }]), true),
            (json!([{ "key": "b" }, { "key": "a" }]), true),
            (json!([{ "key": "b", "tolerationSeconds": 300 }]), false),
            (json!([]), false),
        ] {
            let mut causes = Causes::default();
            validate_update(&pod(&tolerations), &old, &mut causes);
            assert_eq!(causes.is_empty(), is_valid, "{tolerations}");
        }
    }
}
