//! Replication controllers: what replica sets were before their selectors were based on sets.

use k8s_openapi::api::core::v1 as api;

use crate::field::Path;
use crate::kind::{ObjectKind, ScalePaths};
use crate::kinds::cells::{AGE, CONTAINERS, IMAGES, LABELS_PICKED, NAME};
use crate::kinds::checks::picks_template;
use crate::kinds::replica_set::{CURRENT, DESIRED, READY, REPLICAS};
use crate::kinds::workload;
use crate::selector::LabelSelector;

/// `replicationcontrollers`.
pub static REPLICATION_CONTROLLER: ObjectKind = ObjectKind {
    group: "",
    kind: "ReplicationController",
    plural: "replicationcontrollers",
    singular: "replicationcontroller",
    short_names: &["rc"],
    place: "core/replicationcontrollers",
    columns: &[
        NAME,
        DESIRED,
        CURRENT,
        READY,
        AGE,
        CONTAINERS,
        IMAGES,
        LABELS_PICKED,
    ],
    scale: Some(ScalePaths {
        wanted: &["spec", "replicas"],
        seen: &["status", "replicas"],
        selector: |object| Ok(LabelSelector::of_labels(object).to_string()),
    }),
    schema: |generator| generator.subschema_for::<api::ReplicationController>(),
    default: |object| {
        (REPLICAS.default)(object);
        let labels = object.at(&["spec", "template", "metadata", "labels"]);
        if let Some(labels) = labels.cloned() {
            object.set_default(&["metadata", "labels"], labels.clone());
            object.set_default(&["spec", "selector"], labels);
        }
    },
    validate: |object, causes| {
        workload::counts(object, &["replicas", "minReadySeconds"], causes);
        let selector = LabelSelector::of_labels(object);
        match selector.is_empty() {
            true => causes.required(&Path::new("spec").child("selector"), ""),
            false => picks_template(object, &selector, causes),
        }
        workload::validate(object, &["Always"], causes);
    },
    validate_update: ObjectKind::BASE.validate_update,
    ..REPLICAS
};
