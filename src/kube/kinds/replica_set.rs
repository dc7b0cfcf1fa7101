//! Replica sets: so many pods of one template.

use k8s_openapi::api::apps::v1 as api;
use serde_json::json;

use crate::kind::{Column, ObjectKind, ScalePaths, Subresource};
use crate::kinds::cells::{AGE, CONTAINERS, IMAGES, NAME, SELECTOR, count_column, selected};
use crate::kinds::checks::{immutable, selector};
use crate::kinds::workload;

/// How many are wanted.
pub(super) const DESIRED: Column = count_column!("Desired", ["spec", "replicas"]);
/// How many there are.
pub(super) const CURRENT: Column = count_column!("Current", ["status", "replicas"]);
/// How many of them are ready.
pub(super) const READY: Column = count_column!("Ready", ["status", "readyReplicas"]);

/// `replicasets.apps`.
pub static REPLICA_SET: ObjectKind = REPLICAS;

/// What replication controllers share.
pub(super) const REPLICAS: ObjectKind = ObjectKind {
    group: "apps",
    kind: "ReplicaSet",
    plural: "replicasets",
    singular: "replicaset",
    short_names: &["rs"],
    categories: &["all"],
    subresources: &[Subresource::Status, Subresource::Scale],
    has_generation: true,
    place: "apps/replicasets",
    fields: &[("status.replicas", |object| {
        object
            .number(&["status", "replicas"])
            .unwrap_or_default()
            .to_string()
    })],
    columns: &[
        NAME, DESIRED, CURRENT, READY, AGE, CONTAINERS, IMAGES, SELECTOR,
    ],
    scale: Some(ScalePaths {
        wanted: &["spec", "replicas"],
        seen: &["status", "replicas"],
        selector: selected,
    }),
    schema: |generator| generator.subschema_for::<api::ReplicaSet>(),
    default: |object| {
        workload::default(object);
        if object.at(&["spec"]).is_some() {
            object.set_default(&["spec", "replicas"], 1);
        }
    },
    prepare_create: |object| object.set(&["status"], json!({ "replicas": 0 })),
    validate: |object, causes| {
        workload::counts(object, &["replicas", "minReadySeconds"], causes);
        selector(object, causes);
        workload::validate(object, &["Always"], causes);
    },
    validate_update: |new, old, causes| immutable(new, old, &["spec", "selector"], causes),
    ..ObjectKind::BASE
};
