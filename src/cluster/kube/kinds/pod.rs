//! Pod: its defaults, its QoS class and the rules for resizing it.

use k8s_openapi::api::core::v1 as api;
use serde_json::{Value, json};

use crate::field::{Causes, Path};
use crate::json::items;
use crate::kind::{ObjectKind, Subresource};
use crate::kinds::columns::text_field;
use crate::kinds::{pod_columns, pod_defaults, pod_spec, pod_update};
use crate::object::Object;
use crate::quantity::Quantity;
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
    columns: pod_columns::COLUMNS,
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
    validate_update: pod_update::validate_update,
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
        ["containers", "initContainers"].map(|field| items(spec, field))
    };
    for list in lists {
        for container in list {
            let resources = &container["resources"];
            for name in ["cpu", "memory"] {
                // A quantity of zero counts as none.
                let [request, limit] = ["requests", "limits"].map(|list| {
                    Quantity::from_json(&resources[list][name]).filter(|amount| amount.nanos() > 0)
                });
                any |= request.is_some() || limit.is_some();
                all &=
                    limit.is_some() && (resources["requests"][name].is_null() || request == limit);
            }
        }
    }
    match (any, all) {
        (true, true) => "Guaranteed",
        (true, false) => "Burstable",
        (false, _) => "BestEffort",
    }
}

/// Checks a write to the `resize` subresource.
pub fn validate_resize(new: &Object, old: &Object) -> crate::Result<()> {
    let (mut causes, path) = (Causes::default(), Path::new("spec"));
    let (spec, old_spec) = (new.get(&["spec"]), old.get(&["spec"]));
    pod_spec::validate(spec, &path, &mut causes);
    if old
        .annotation(crate::pod_rules::MIRROR_ANNOTATION)
        .is_some()
    {
        causes.forbidden(&path, "static pods cannot be resized");
    }
    if qos_class(new) != qos_class(old) {
        causes.invalid(
            &path,
            qos_class(old),
            "Pod QOS Class may not change as a result of resizing",
        );
    }
    validate_new_amounts(spec, old_spec, "pod-level resource", &path, &mut causes);
    for field in ["containers", "initContainers"] {
        let (containers, old_containers) = (items(spec, field), items(old_spec, field));
        let names = |list: &[Value]| Vec::from_iter(list.iter().map(|item| item["name"].clone()));
        if names(containers) != names(old_containers) {
            let message = "containers may not be added, removed, renamed or reordered on resize";
            causes.forbidden(&path.child(field), message);
            continue;
        }
        for (index, (new, old)) in containers.iter().zip(old_containers).enumerate() {
            let path = path.child(field).index(index);
            validate_new_amounts(new, old, "resource", &path, &mut causes);
            let runs_once = field == "initContainers" && new["restartPolicy"] != "Always";
            let mut policies = items(new, "resizePolicy").iter();
            if runs_once
                && new != old
                && policies.any(|policy| policy["restartPolicy"] == "RestartContainer")
            {
                let message = "non-sidecar init containers with a resize policy of RestartContainer cannot be resized";
                causes.forbidden(&path, message);
            }
        }
    }
    crate::Status::check(&POD, new.name(), causes)
}

/// Checks the change of the `resources` of a container or a pod.
fn validate_new_amounts(new: &Value, old: &Value, subject: &str, path: &Path, causes: &mut Causes) {
    for list in ["requests", "limits"] {
        let [mut new, mut old] = [new, old].map(|owner| parse_list(&owner["resources"], list));
        if !old.keys().all(|name| new.contains_key(name)) {
            let path = path.child("resources").child(list);
            causes.forbidden(&path, &format!("{subject} {list} cannot be removed"));
        }
        for amounts in [&mut new, &mut old] {
            amounts.retain(|name, _| !matches!(name.as_str(), "cpu" | "memory"));
        }
        if new != old {
            causes.forbidden(
                &Path::new("spec"),
                "only cpu and memory resources are mutable",
            );
        }
    }
}
