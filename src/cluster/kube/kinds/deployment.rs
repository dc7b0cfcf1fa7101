//! Deployment: replicated pods with rolling updates.

use k8s_openapi::api::apps::v1 as api;
use serde_json::{Value, json};

use crate::field::{Causes, Path};
use crate::kind::{ObjectKind, ScalePaths, Subresource};
use crate::kinds::checks::{immutable, validate_workload_selector};
use crate::kinds::columns::{
    AGE, CONTAINERS, IMAGES, NAME, SELECTOR, count_column, selector_string, text,
};
use crate::kinds::workload;
use crate::object::Object;

/// `deployments.apps`.
pub static DEPLOYMENT: ObjectKind = ObjectKind {
    group: "apps",
    kind: "Deployment",
    plural: "deployments",
    singular: "deployment",
    short_names: &["deploy"],
    categories: &["all"],
    subresources: &[Subresource::Status, Subresource::Scale],
    has_generation: true,
    storage_prefix: "apps/deployments",
    columns: &[
        NAME,
        text("Ready", |object, _| {
            let ready = object
                .number(&["status", "readyReplicas"])
                .unwrap_or_default();
            let desired = object.number(&["spec", "replicas"]).unwrap_or_default();
            format!("{ready}/{desired}").into()
        }),
        count_column!("Up-to-date", ["status", "updatedReplicas"]),
        count_column!("Available", ["status", "availableReplicas"]),
        AGE,
        CONTAINERS,
        IMAGES,
        SELECTOR,
    ],
    scale: Some(ScalePaths {
        spec_replicas: &["spec", "replicas"],
        status_replicas: &["status", "replicas"],
        selector: selector_string,
    }),
    schema: |generator| generator.subschema_for::<api::Deployment>(),
    set_defaults,
    prepare_create: |object| object.set(&["status"], json!({})),
    validate,
    validate_update: |new, old, causes| immutable(new, old, &["spec", "selector"], causes),
    ..ObjectKind::BASE
};

fn set_defaults(object: &mut Object) {
    if object.at(&["spec"]).is_none() {
        return;
    }
    workload::default_template(object);
    object.set_default(&["spec", "replicas"], 1);
    object.set_default(&["spec", "revisionHistoryLimit"], 10);
    object.set_default(&["spec", "progressDeadlineSeconds"], 600);
    object.set_default(&["spec", "strategy", "type"], "RollingUpdate");
    if object.text(&["spec", "strategy", "type"]) == "RollingUpdate" {
        object.set_default(
            &["spec", "strategy", "rollingUpdate", "maxUnavailable"],
            "25%",
        );
        object.set_default(&["spec", "strategy", "rollingUpdate", "maxSurge"], "25%");
    }
}

fn validate(object: &Object, causes: &mut Causes) {
    let spec = Path::new("spec");
    validate_workload_selector(object, causes);
    workload::validate_template(object, &["Always"], causes);
    let strategy = spec.child("strategy");
    let (kind, rolling) = (
        object
            .at(&["spec", "strategy", "type"])
            .unwrap_or(&Value::Null),
        object.at(&["spec", "strategy", "rollingUpdate"]),
    );
    let rolling_path = strategy.child("rollingUpdate");
    match (kind.as_str(), rolling) {
        (Some("Recreate"), Some(rolling)) if !rolling.is_null() => {
            causes.forbidden(
                &rolling_path,
                "may not be specified when strategy `type` is 'Recreate'",
            );
        }
        (_, Some(rolling)) => validate_rolling_update(rolling, &rolling_path, causes),
        _ => {}
    }
    let (ready, deadline) = (
        object
            .number(&["spec", "minReadySeconds"])
            .unwrap_or_default(),
        object
            .number(&["spec", "progressDeadlineSeconds"])
            .unwrap_or(600),
    );
    if deadline <= ready {
        let message = "must be greater than minReadySeconds";
        causes.invalid(&spec.child("progressDeadlineSeconds"), deadline, message);
    }
}

/// Validates `maxUnavailable` and `maxSurge`. If both were zero, a rollout could not progress.
pub(crate) fn validate_rolling_update(rolling: &Value, path: &Path, causes: &mut Causes) {
    let is_zero = |field: &str| rolling[field] == 0 || rolling[field] == "0%";
    if is_zero("maxUnavailable") && is_zero("maxSurge") {
        let message = "may not be 0 when `maxSurge` is 0";
        causes.invalid(
            &path.child("maxUnavailable"),
            rolling["maxUnavailable"].clone(),
            message,
        );
    }
}
