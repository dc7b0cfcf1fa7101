//! Pod: validation, update rules and `kubectl get` columns.

use k8s_openapi::api::core::v1 as api;
use orc_base::Time;
use serde_json::{Map, Value, json};

use crate::field::{Causes, Path};
use crate::json::{has, items, text as text_of};
use crate::kind::{ObjectKind, Subresource};
use crate::kinds::columns::{AGE, NAME, format_age, or_none, text, text_field, wide};
use crate::kinds::pod_defaults::{self, CONTAINER_FIELDS};
use crate::kinds::pod_spec;
use crate::object::Object;
use crate::resources::parse_list;

/// `pods`.
pub static POD: ObjectKind = ObjectKind {
    kind: "Pod",
    plural: "pods",
    singular: "pod",
    short_names: &["po"],
    categories: &["all"],
    subresources: &[
        Subresource::Status,
        Subresource::Binding,
        Subresource::Eviction,
        Subresource::EphemeralContainers,
        Subresource::Resize,
    ],
    has_generation: true,
    storage_prefix: "core/pods",
    selectable_fields: &[
        text_field!("spec", "nodeName"),
        text_field!("spec", "restartPolicy"),
        text_field!("spec", "schedulerName"),
        text_field!("spec", "serviceAccountName"),
        ("spec.hostNetwork", |pod| {
            pod.flag(&["spec", "hostNetwork"]).to_string()
        }),
        text_field!("status", "phase"),
        text_field!("status", "podIP"),
        text_field!("status", "nominatedNodeName"),
    ],
    columns: &[
        NAME,
        text("Ready", |pod, _| {
            let statuses = pod.list(&["status", "containerStatuses"]);
            let ready = statuses
                .iter()
                .filter(|status| status["ready"] == true)
                .count();
            format!("{ready}/{}", pod.list(&["spec", "containers"]).len()).into()
        }),
        text("Status", |pod, _| status(pod).into()),
        text("Restarts", |pod, now| restarts(pod, now).into()),
        AGE,
        wide("IP", |pod, _| {
            let first = pod.list(&["status", "podIPs"]).first();
            or_none(first.map(|ip| text_of(ip, "ip")).unwrap_or_default()).into()
        }),
        wide("Node", |pod, _| {
            or_none(pod.text(&["spec", "nodeName"])).into()
        }),
        wide("Nominated Node", |pod, _| {
            or_none(pod.text(&["status", "nominatedNodeName"])).into()
        }),
        wide("Readiness Gates", |pod, _| readiness_gates(pod).into()),
    ],
    schema: |generator| generator.subschema_for::<api::Pod>(),
    set_defaults: |pod| {
        if let Some(spec) = pod.as_map_mut().get_mut("spec") {
            pod_defaults::default_pod(spec);
        }
    },
    prepare_create,
    prepare_update: |new, old| match old.at(&["spec", "ephemeralContainers"]) {
        Some(existing) => new.set(&["spec", "ephemeralContainers"], existing.clone()),
        None => {
            new.remove(&["spec", "ephemeralContainers"]);
        }
    },
    validate: |pod, causes| match pod.at(&["spec"]) {
        Some(spec) => {
            pod_spec::validate(spec, &Path::new("spec"), causes);
            // Only a pod that is being created has no resource version.
            let ephemeral = pod.list(&["spec", "ephemeralContainers"]);
            if !ephemeral.is_empty() && pod.resource_version().is_empty() {
                let path = Path::new("spec").child("ephemeralContainers");
                causes.forbidden(&path, "cannot be set on create");
            }
        }
        None => causes.required(&Path::new("spec").child("containers"), ""),
    },
    validate_update,
    grace_period: |pod| {
        let is_finished = matches!(pod.text(&["status", "phase"]), "Succeeded" | "Failed");
        let is_running = !is_finished && !pod.text(&["spec", "nodeName"]).is_empty();
        // A Swarm task's pod must outlive its containers, because the next user of its volumes waits for the
        // pod to be removed.
        let is_task = pod.annotation(crate::swarm_keys::EXTRAS).is_some();
        is_running.then(
            || match pod.number(&["spec", "terminationGracePeriodSeconds"]) {
                Some(0) if is_task => 1,
                seconds => seconds.unwrap_or(30),
            },
        )
    },
    ..ObjectKind::BASE
};

/// Sets the initial status and the default service account, as kube-apiserver does. The default `not-ready`
/// and `unreachable` tolerations are not added: orc derives that delay from the node heartbeat interval.
fn prepare_create(pod: &mut Object) {
    pod.set(
        &["status"],
        json!({ "phase": "Pending", "qosClass": qos_class(pod) }),
    );
    if pod
        .annotation(crate::pod_rules::MIRROR_ANNOTATION)
        .is_some()
    {
        return;
    }
    pod.set_default(&["spec", "serviceAccountName"], "default");
    let account = pod.text(&["spec", "serviceAccountName"]).to_owned();
    pod.set_default(&["spec", "serviceAccount"], account);
}

/// Returns `Guaranteed`, `Burstable` or `BestEffort`.
pub fn qos_class(pod: &Object) -> &'static str {
    let (mut any, mut all) = (false, true);
    let spec = pod.get(&["spec"]);
    let lists = if crate::json::is_non_empty(spec, "resources") {
        [std::slice::from_ref(spec), &[]]
    } else {
        ["containers", "initContainers"].map(|field| crate::json::items(spec, field))
    };
    for list in lists {
        for container in list {
            let resources = &container["resources"];
            for name in ["cpu", "memory"] {
                let (request, limit) = (&resources["requests"][name], &resources["limits"][name]);
                any |= !request.is_null() || !limit.is_null();
                all &= !limit.is_null() && (request.is_null() || request == limit);
            }
        }
    }
    match (any, all) {
        (true, true) => "Guaranteed",
        (true, false) => "Burstable",
        (false, _) => "BestEffort",
    }
}

fn validate_update(new: &Object, old: &Object, causes: &mut Causes) {
    validate_scheduling_gates(new, old, causes);
    for container_field in ["containers", "initContainers"] {
        if new.list(&["spec", container_field]).len() != old.list(&["spec", container_field]).len()
        {
            let path = Path::new("spec").child(container_field);
            causes.forbidden(&path, "pod updates may not add or remove containers");
            return;
        }
    }
    if immutable_spec(new) != immutable_spec(old) {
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

/// Checks a write to the `resize` subresource.
pub fn validate_resize(new: &Object, old: &Object) -> crate::Result<()> {
    let (mut causes, path) = (Causes::default(), Path::new("spec"));
    pod_spec::validate(new.get(&["spec"]), &path, &mut causes);
    if qos_class(new) != qos_class(old) {
        causes.invalid(
            &path,
            qos_class(new),
            "Pod QOS Class may not change as a result of resizing",
        );
    }
    for container_field in ["containers", "initContainers"] {
        for (new, old) in new
            .list(&["spec", container_field])
            .iter()
            .zip(old.list(&["spec", container_field]))
        {
            for list in ["requests", "limits"] {
                let [mut new, mut old] =
                    [new, old].map(|container| parse_list(&container["resources"], list));
                if !old.keys().all(|name| new.contains_key(name)) {
                    causes.forbidden(&path, &format!("resource {list} cannot be removed"));
                }
                for amounts in [&mut new, &mut old] {
                    amounts.retain(|name, _| !matches!(name.as_str(), "cpu" | "memory"));
                }
                if new != old {
                    causes.forbidden(&path, "only cpu and memory resources are mutable");
                }
            }
        }
    }
    crate::Status::check(&POD, new.name(), causes)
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

/// The part of the spec that an update may not change. The node name and ephemeral containers are set through
/// subresources.
fn immutable_spec(pod: &Object) -> Map<String, Value> {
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
    for container_field in CONTAINER_FIELDS {
        if let Some(Value::Array(containers)) = spec.get_mut(container_field) {
            for container in containers.iter_mut().filter_map(Value::as_object_mut) {
                container.remove("image");
            }
        }
    }
    spec
}

/// The `STATUS` column of `kubectl get pods`; see `printPod` in
/// `k8s.io/kubernetes/pkg/printers/internalversion/printers.go`.
fn status(pod: &Object) -> String {
    let mut reason = match pod.text(&["status", "reason"]) {
        "" => pod.text(&["status", "phase"]).to_owned(),
        reason => reason.to_owned(),
    };
    let gated = pod.list(&["status", "conditions"]).iter().any(|condition| {
        condition["type"] == "PodScheduled" && condition["reason"] == "SchedulingGated"
    });
    if gated {
        reason = "SchedulingGated".to_owned();
    }
    match init_status(pod) {
        Some(initializing) => reason = initializing,
        None => reason = containers_status(pod, reason),
    }
    if pod.is_being_deleted() {
        reason = match pod.text(&["status", "reason"]) {
            "NodeLost" => "Unknown".to_owned(),
            _ if matches!(pod.text(&["status", "phase"]), "Succeeded" | "Failed") => reason,
            _ => "Terminating".to_owned(),
        };
    }
    reason
}

fn init_status(pod: &Object) -> Option<String> {
    let specs = pod.list(&["spec", "initContainers"]);
    for (index, status) in pod
        .list(&["status", "initContainerStatuses"])
        .iter()
        .enumerate()
    {
        let state = &status["state"];
        let spec = specs.iter().find(|spec| spec["name"] == status["name"]);
        let sidecar = spec.is_some_and(|spec| spec["restartPolicy"] == "Always");
        if state["terminated"]["exitCode"] == 0 || sidecar && status["started"] == true {
            continue;
        }
        return Some(
            match (
                has(state, "terminated"),
                text_of(&state["waiting"], "reason"),
            ) {
                (true, _) => format!("Init:{}", termination_reason(&state["terminated"])),
                (false, reason) if !matches!(reason, "" | "PodInitializing") => {
                    format!("Init:{reason}")
                }
                _ => format!("Init:{index}/{}", specs.len()),
            },
        );
    }
    None
}

fn containers_status(pod: &Object, mut reason: String) -> String {
    let mut is_running = false;
    for status in pod.list(&["status", "containerStatuses"]).iter().rev() {
        let state = &status["state"];
        let waiting_reason = text_of(&state["waiting"], "reason");
        if !waiting_reason.is_empty() {
            reason = waiting_reason.to_owned();
        } else if has(state, "terminated") {
            reason = termination_reason(&state["terminated"]);
        } else if status["ready"] == true && has(state, "running") {
            is_running = true;
        }
    }
    let ready = |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
    match reason == "Completed" && is_running {
        true if pod.list(&["status", "conditions"]).iter().any(ready) => "Running".to_owned(),
        true => "NotReady".to_owned(),
        false => reason,
    }
}

fn termination_reason(terminated: &Value) -> String {
    let signal = terminated["signal"].as_i64().unwrap_or_default();
    match (text_of(terminated, "reason"), signal) {
        ("", 0) => format!(
            "ExitCode:{}",
            terminated["exitCode"].as_i64().unwrap_or_default()
        ),
        ("", signal) => format!("Signal:{signal}"),
        (reason, _) => reason.to_owned(),
    }
}

fn restarts(pod: &Object, now: Time) -> String {
    let (mut count, mut last) = (0, None);
    for list in ["initContainerStatuses", "containerStatuses"] {
        for status in items(pod.at(&["status"]).unwrap_or(&Value::Null), list) {
            count += status["restartCount"].as_i64().unwrap_or_default();
            let finished = text_of(&status["lastState"]["terminated"], "finishedAt");
            last = last.max(finished.parse::<Time>().ok());
        }
    }
    match last.filter(|_| count > 0) {
        Some(last) => format!("{count} ({} ago)", format_age(Some(last), now)),
        None => count.to_string(),
    }
}

fn readiness_gates(pod: &Object) -> String {
    let gates = pod.list(&["spec", "readinessGates"]);
    if gates.is_empty() {
        return or_none("");
    }
    let passed = gates.iter().filter(|gate| {
        pod.list(&["status", "conditions"]).iter().any(|condition| {
            condition["type"] == gate["conditionType"] && condition["status"] == "True"
        })
    });
    format!("{}/{}", passed.count(), gates.len())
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
