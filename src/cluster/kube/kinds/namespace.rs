//! Namespace. Deletion has two phases, because its contents are deleted first.

use k8s_openapi::api::core::v1 as api;
use serde_json::json;

use crate::kind::{ObjectKind, Subresource};
use crate::kinds::columns::{AGE, NAME, text, text_column, text_field};
use crate::names::NameRule;

/// The label that holds a namespace's name, for use in selectors.
const NAME_LABEL: &str = "kubernetes.io/metadata.name";

/// `namespaces`.
pub static NAMESPACE: ObjectKind = ObjectKind {
    kind: "Namespace",
    plural: "namespaces",
    singular: "namespace",
    short_names: &["ns"],
    namespaced: false,
    subresources: &[Subresource::Status, Subresource::Finalize],
    verbs: &[
        "create", "delete", "get", "list", "patch", "update", "watch",
    ],
    name_rule: NameRule::Label,
    storage_prefix: "core/namespaces",
    selectable_fields: &[text_field!("status", "phase")],
    columns: &[NAME, text_column!(text, "Status", ["status", "phase"]), AGE],
    schema: |generator| generator.subschema_for::<api::Namespace>(),
    set_defaults: |object| {
        let name = object.name().to_owned();
        if !name.is_empty() {
            object.set(&["metadata", "labels", NAME_LABEL], name);
        }
        object.set_default(&["status", "phase"], "Active");
    },
    prepare_create: |object| {
        object.set(&["status"], json!({ "phase": "Active" }));
        let mut finalizers = object.list(&["spec", "finalizers"]).to_vec();
        if !finalizers.contains(&"kubernetes".into()) {
            finalizers.push("kubernetes".into());
        }
        object.set(&["spec", "finalizers"], finalizers);
    },
    undeletable_names: &["default", "kube-system", "kube-public", "kube-node-lease"],
    mark_deleted: |object| object.set(&["status", "phase"], "Terminating"),
    can_remove: |object| object.list(&["spec", "finalizers"]).is_empty(),
    ..ObjectKind::BASE
};
