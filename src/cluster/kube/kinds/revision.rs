//! ControllerRevision: an immutable snapshot of a workload such as a DaemonSet, for rollbacks.

use k8s_openapi::api::apps::v1 as api;

use crate::kind::ObjectKind;
use crate::kinds::checks::immutable;
use crate::kinds::columns::{AGE, NAME, count_column, or_none, text};

/// `controllerrevisions.apps`.
pub static CONTROLLER_REVISION: ObjectKind = ObjectKind {
    group: "apps",
    kind: "ControllerRevision",
    plural: "controllerrevisions",
    singular: "controllerrevision",
    storage_prefix: "apps/controllerrevisions",
    columns: &[
        NAME,
        text("Controller", |object, _| {
            let owner = object.controller().map(|owner| {
                let group = owner
                    .api_version
                    .split_once('/')
                    .map(|(group, _)| format!(".{group}"));
                format!(
                    "{}{}/{}",
                    owner.kind.to_lowercase(),
                    group.unwrap_or_default(),
                    owner.name
                )
            });
            or_none(owner.unwrap_or_default()).into()
        }),
        count_column!("Revision", ["revision"]),
        AGE,
    ],
    schema: |generator| generator.subschema_for::<api::ControllerRevision>(),
    validate_update: |new, old, causes| immutable(new, old, &["data"], causes),
    ..ObjectKind::BASE
};
