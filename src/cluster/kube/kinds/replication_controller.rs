//! ReplicationController: the predecessor of ReplicaSet, without set-based selectors.

use k8s_openapi::api::core::v1 as api;

use crate::field::Path;
use crate::kind::{ObjectKind, ScalePaths};
use crate::kinds::checks::validate_template_labels;
use crate::kinds::columns::{AGE, CONTAINERS, IMAGES, MAP_SELECTOR, NAME};
use crate::kinds::replica_set::{CURRENT, DESIRED, READY, REPLICA_SET_BASE};
use crate::kinds::workload;
use crate::selector::LabelSelector;

/// `replicationcontrollers`.
pub static REPLICATION_CONTROLLER: ObjectKind = ObjectKind {
    group: "",
    kind: "ReplicationController",
    plural: "replicationcontrollers",
    singular: "replicationcontroller",
    short_names: &["rc"],
    storage_prefix: "core/replicationcontrollers",
    columns: &[
        NAME,
        DESIRED,
        CURRENT,
        READY,
        AGE,
        CONTAINERS,
        IMAGES,
        MAP_SELECTOR,
    ],
    scale: Some(ScalePaths {
        spec_replicas: &["spec", "replicas"],
        status_replicas: &["status", "replicas"],
        selector: |object| Ok(LabelSelector::from_spec_map(object).to_string()),
    }),
    schema: |generator| generator.subschema_for::<api::ReplicationController>(),
    set_defaults: |object| {
        (REPLICA_SET_BASE.set_defaults)(object);
        let labels = object.at(&["spec", "template", "metadata", "labels"]);
        if let Some(labels) = labels.cloned() {
            object.set_default(&["metadata", "labels"], labels.clone());
            object.set_default(&["spec", "selector"], labels);
        }
    },
    validate: |object, causes| {
        let selector = LabelSelector::from_spec_map(object);
        match selector.is_empty() {
            true => causes.required(&Path::new("spec").child("selector"), ""),
            false => validate_template_labels(object, &selector, causes),
        }
        workload::validate_template(object, &["Always"], causes);
    },
    validate_update: ObjectKind::BASE.validate_update,
    ..REPLICA_SET_BASE
};
