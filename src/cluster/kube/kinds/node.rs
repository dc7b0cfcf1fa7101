//! Node: the API object for a member of the cluster.

use k8s_openapi::api::core::v1 as api;
use serde_json::Value;

use crate::field::{Causes, Path};
use crate::json;
use crate::kind::{ObjectKind, Subresource};
use crate::kinds::columns::{AGE, NAME, or_none, text, wide};
use crate::object::Object;

const ROLE_LABEL_PREFIX: &str = "node-role.kubernetes.io/";

/// `nodes`.
pub static NODE: ObjectKind = ObjectKind {
    kind: "Node",
    plural: "nodes",
    singular: "node",
    short_names: &["no"],
    namespaced: false,
    subresources: &[Subresource::Status],
    storage_prefix: "core/nodes",
    prepare_create: |node| node.set_default(&["status"], serde_json::Map::new()),
    selectable_fields: &[("spec.unschedulable", |object| {
        object.flag(&["spec", "unschedulable"]).to_string()
    })],
    columns: &[
        NAME,
        text("Status", |object, _| status(object).into()),
        text("Roles", |object, _| or_none(roles(object)).into()),
        AGE,
        text("Version", |object, _| {
            node_info(object, "kubeletVersion").into()
        }),
        wide("Internal-IP", |object, _| {
            or_none(address(object, "InternalIP")).into()
        }),
        wide("External-IP", |object, _| {
            or_none(address(object, "ExternalIP")).into()
        }),
        wide("OS-Image", |object, _| node_info(object, "osImage").into()),
        wide("Kernel-Version", |object, _| {
            let version = node_info(object, "kernelVersion");
            match object.text(&["status", "nodeInfo", "architecture"]) {
                "" => version.into(),
                architecture => format!("{version} ({architecture})").into(),
            }
        }),
        wide("Container-Runtime", |object, _| {
            node_info(object, "containerRuntimeVersion").into()
        }),
    ],
    schema: |generator| generator.subschema_for::<api::Node>(),
    validate,
    validate_update,
    ..ObjectKind::BASE
};

fn status(node: &Object) -> String {
    let ready = node
        .list(&["status", "conditions"])
        .iter()
        .find(|condition| condition["type"] == "Ready");
    let mut text = match ready.map(|condition| json::text(condition, "status")) {
        Some("True") => "Ready".to_owned(),
        Some(_) => "NotReady".to_owned(),
        None => "Unknown".to_owned(),
    };
    if node.flag(&["spec", "unschedulable"]) {
        text += ",SchedulingDisabled";
    }
    text
}

fn roles(node: &Object) -> String {
    let labels = node.labels();
    let mut roles: Vec<&str> = labels
        .iter()
        .filter_map(|(key, value)| match *key {
            "kubernetes.io/role" => Some(*value),
            key => key.strip_prefix(ROLE_LABEL_PREFIX),
        })
        .filter(|role| !role.is_empty())
        .collect();
    roles.sort_unstable();
    roles.dedup();
    roles.join(",")
}

fn node_info(node: &Object, field: &str) -> String {
    match node.text(&["status", "nodeInfo", field]) {
        "" if field == "kubeletVersion" => String::new(),
        "" => "<unknown>".to_owned(),
        text => text.to_owned(),
    }
}

fn address(node: &Object, address_type: &str) -> String {
    let addresses = node.list(&["status", "addresses"]);
    let found = addresses
        .iter()
        .find(|address| address["type"] == address_type);
    found
        .map(|address| json::text(address, "address"))
        .unwrap_or_default()
        .to_owned()
}

fn validate(node: &Object, causes: &mut Causes) {
    let taints = Path::new("spec").child("taints");
    let mut seen = Vec::new();
    for (index, taint) in node.list(&["spec", "taints"]).iter().enumerate() {
        let path = taints.index(index);
        let key = json::text(taint, "key");
        let key_and_effect = (key, json::text(taint, "effect"));
        if seen.contains(&key_and_effect) {
            causes.duplicate(&path, taint.clone());
        }
        seen.push(key_and_effect);
    }
}

fn validate_update(new: &Object, old: &Object, causes: &mut Causes) {
    for field in ["podCIDR", "podCIDRs", "providerID"] {
        let path = ["spec", field];
        let (value, old_value) = (new.at(&path), old.at(&path));
        let was_set =
            old_value.is_some_and(|old_value| *old_value != Value::Null && *old_value != "");
        if was_set && value != old_value {
            let message = "node updates may only change labels, taints, or capacity (or configSource, if the DynamicKubeletConfig feature gate is enabled)";
            causes.forbidden(&Path::new("spec").child(field), message);
        }
    }
}
