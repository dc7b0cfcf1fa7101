//! ReplicaSet: keeps a number of identical pods running.

use k8s_openapi::api::apps::v1 as api;
use serde_json::json;

use crate::kind::{Column, ObjectKind, ScalePaths, Subresource};
use crate::kinds::checks::{immutable, validate_workload_selector};
use crate::kinds::columns::{
    AGE, CONTAINERS, IMAGES, NAME, SELECTOR, count_column, selector_string,
};
use crate::kinds::workload;

pub(super) const DESIRED: Column = count_column!("Desired", ["spec", "replicas"]);
pub(super) const CURRENT: Column = count_column!("Current", ["status", "replicas"]);
pub(super) const READY: Column = count_column!("Ready", ["status", "readyReplicas"]);

/// `replicasets.apps`.
pub static REPLICA_SET: ObjectKind = REPLICA_SET_BASE;

/// A `const`, so that ReplicationController can be derived from it.
pub(super) const REPLICA_SET_BASE: ObjectKind = ObjectKind {
    group: "apps",
    kind: "ReplicaSet",
    plural: "replicasets",
    singular: "replicaset",
    short_names: &["rs"],
    categories: &["all"],
    subresources: &[Subresource::Status, Subresource::Scale],
    has_generation: true,
    storage_prefix: "apps/replicasets",
    selectable_fields: &[("status.replicas", |object| {
        object
            .number(&["status", "replicas"])
            .unwrap_or_default()
            .to_string()
    })],
    columns: &[
        NAME, DESIRED, CURRENT, READY, AGE, CONTAINERS, IMAGES, SELECTOR,
    ],
    scale: Some(ScalePaths {
        spec_replicas: &["spec", "replicas"],
        status_replicas: &["status", "replicas"],
        selector: selector_string,
    }),
    schema: |generator| generator.subschema_for::<api::ReplicaSet>(),
    set_defaults: |object| {
        workload::default_template(object);
        if object.at(&["spec"]).is_some() {
            object.set_default(&["spec", "replicas"], 1);
        }
    },
    prepare_create: |object| object.set(&["status"], json!({ "replicas": 0 })),
    validate: |object, causes| {
        validate_workload_selector(object, causes);
        workload::validate_template(object, &["Always"], causes);
    },
    validate_update: |new, old, causes| immutable(new, old, &["spec", "selector"], causes),
    ..ObjectKind::BASE
};
