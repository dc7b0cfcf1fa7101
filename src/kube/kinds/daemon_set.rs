//! Daemon sets: one pod on every node.

use k8s_openapi::api::apps::v1 as api;
use serde_json::{Value, json};

use crate::field::Path;
use crate::kind::{ObjectKind, Subresource};
use crate::kinds::cells::{AGE, CONTAINERS, IMAGES, NAME, SELECTOR, count_column, none, text};
use crate::kinds::checks::{immutable, one_of, selector};
use crate::kinds::deployment::rolling_update;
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
    place: "apps/daemonsets",
    columns: &[
        NAME,
        count_column!("Desired", ["status", "desiredNumberScheduled"]),
        count_column!("Current", ["status", "currentNumberScheduled"]),
        count_column!("Ready", ["status", "numberReady"]),
        count_column!("Up-to-date", ["status", "updatedNumberScheduled"]),
        count_column!("Available", ["status", "numberAvailable"]),
        text("Node Selector", |object, _| {
            let labels = object.texts(&["spec", "template", "spec", "nodeSelector"]);
            let texts: Vec<_> = labels
                .iter()
                .map(|(key, value)| format!("{key}={value}"))
                .collect();
            none(texts.join(",")).into()
        }),
        AGE,
        CONTAINERS,
        IMAGES,
        SELECTOR,
    ],
    schema: |generator| generator.subschema_for::<api::DaemonSet>(),
    default,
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
        workload::counts(object, &["minReadySeconds", "revisionHistoryLimit"], causes);
        selector(object, causes);
        workload::validate(object, &["Always"], causes);
        let path = Path::new("spec").child("updateStrategy");
        let strategy = object
            .at(&["spec", "updateStrategy"])
            .unwrap_or(&Value::Null);
        one_of(
            &strategy["type"],
            &["RollingUpdate", "OnDelete"],
            &path.child("type"),
            causes,
        );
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
            rolling_update(
                &strategy["rollingUpdate"],
                &path.child("rollingUpdate"),
                causes,
            );
        }
    },
    validate_update: |new, old, causes| immutable(new, old, &["spec", "selector"], causes),
    ..ObjectKind::BASE
};

fn default(object: &mut Object) {
    if object.at(&["spec"]).is_none() {
        return;
    }
    workload::default(object);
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
