//! DaemonSet: runs one pod on every node.

use k8s_openapi::api::apps::v1 as api;
use serde_json::{Value, json};

use crate::field::Path;
use crate::kind::{ObjectKind, Subresource};
use crate::kinds::checks::{immutable, validate_workload_selector};
use crate::kinds::columns::{AGE, CONTAINERS, IMAGES, NAME, SELECTOR, count_column, or_none, text};
use crate::kinds::deployment::validate_rolling_update;
use crate::kinds::workload;
use crate::object::Object;

/// `daemonsets.apps`.
pub static DAEMON_SET: ObjectKind = ObjectKind {
    group: "apps",
    kind: "DaemonSet",
    plural: "daemonsets",
    singular: "daemonset",
    short_names: &["ds"],
    categories: &["all"],
    subresources: &[Subresource::Status],
    has_generation: true,
    storage_prefix: "apps/daemonsets",
    columns: &[
        NAME,
        count_column!("Desired", ["status", "desiredNumberScheduled"]),
        count_column!("Current", ["status", "currentNumberScheduled"]),
        count_column!("Ready", ["status", "numberReady"]),
        count_column!("Up-to-date", ["status", "updatedNumberScheduled"]),
        count_column!("Available", ["status", "numberAvailable"]),
        text("Node Selector", |object, _| {
            let labels = object.string_map(&["spec", "template", "spec", "nodeSelector"]);
            let texts: Vec<_> = labels
                .iter()
                .map(|(key, value)| format!("{key}={value}"))
                .collect();
            or_none(texts.join(",")).into()
        }),
        AGE,
        CONTAINERS,
        IMAGES,
        SELECTOR,
    ],
    schema: |generator| generator.subschema_for::<api::DaemonSet>(),
    set_defaults,
    prepare_create: |object| {
        object.set(
            &["status"],
            json!({
                "currentNumberScheduled": 0, "desiredNumberScheduled": 0,
                "numberMisscheduled": 0, "numberReady": 0,
            }),
        );
    },
    validate: |object, causes| {
        validate_workload_selector(object, causes);
        workload::validate_template(object, &["Always"], causes);
        let path = Path::new("spec").child("updateStrategy");
        let strategy = object
            .at(&["spec", "updateStrategy"])
            .unwrap_or(&Value::Null);
        if strategy["type"] == "RollingUpdate" {
            let is_set =
                |field: &str| ![json!(0), json!("0%")].contains(&strategy["rollingUpdate"][field]);
            if is_set("maxSurge") && is_set("maxUnavailable") {
                let surge = strategy["rollingUpdate"]["maxSurge"].clone();
                causes.invalid(
                    &path.child("rollingUpdate.maxSurge"),
                    surge,
                    "may not be set when maxUnavailable is non-zero",
                );
            }
            validate_rolling_update(
                &strategy["rollingUpdate"],
                &path.child("rollingUpdate"),
                causes,
            );
        }
    },
    validate_update: |new, old, causes| immutable(new, old, &["spec", "selector"], causes),
    ..ObjectKind::BASE
};

fn set_defaults(object: &mut Object) {
    if object.at(&["spec"]).is_none() {
        return;
    }
    workload::default_template(object);
    object.set_default(&["spec", "revisionHistoryLimit"], 10);
    object.set_default(&["spec", "updateStrategy", "type"], "RollingUpdate");
    if object.text(&["spec", "updateStrategy", "type"]) == "RollingUpdate" {
        object.set_default(
            &["spec", "updateStrategy", "rollingUpdate", "maxUnavailable"],
            1,
        );
        object.set_default(&["spec", "updateStrategy", "rollingUpdate", "maxSurge"], 0);
    }
}
