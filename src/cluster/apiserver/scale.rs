//! The `scale` subresource: an object's desired and current replicas as an `autoscaling/v1` Scale.

use serde_json::json;

use orc_kube::field::{Causes, Path};
use orc_kube::kind::{Column, Format};
use orc_kube::kinds::format_age;
use orc_kube::{Object, ObjectKind, Result, Status};

/// What error messages and tables know about a Scale.
pub(crate) static SCALE: ObjectKind = ObjectKind {
    group: "autoscaling",
    kind: "Scale",
    columns: &[
        Column {
            name: "Name",
            format: Format::Text,
            priority: 0,
            cell: |scale, _| scale.name().into(),
        },
        Column {
            name: "Desired",
            format: Format::Number,
            priority: 0,
            cell: |scale, _| scale.get(&["spec", "replicas"]).clone(),
        },
        Column {
            name: "Available",
            format: Format::Number,
            priority: 0,
            cell: |scale, _| scale.get(&["status", "replicas"]).clone(),
        },
        Column {
            name: "Age",
            format: Format::Text,
            priority: 0,
            cell: |scale, now| format_age(scale.creation_time(), now).into(),
        },
    ],
    ..ObjectKind::BASE
};

/// The paths of an object's replica counts.
pub(crate) struct Paths<'p> {
    pub(crate) spec_replicas: Vec<&'p str>,
    pub(crate) status_replicas: Vec<&'p str>,
    /// The label selector of its pods, in string form.
    pub(crate) selector: String,
}

/// Builds the Scale of an object.
pub(crate) fn from_object(paths: &Paths<'_>, object: &Object) -> Object {
    let mut scale = Object::new("autoscaling/v1", "Scale", object.namespace(), object.name());
    for field in ["uid", "resourceVersion", "creationTimestamp"] {
        if let Some(value) = object.at(&["metadata", field]) {
            scale.set(&["metadata", field], value.clone());
        }
    }
    let desired = object.number(&paths.spec_replicas).unwrap_or_default();
    scale.set(&["spec"], json!({ "replicas": desired }));
    let current = object.number(&paths.status_replicas).unwrap_or_default();
    scale.set(&["status", "replicas"], current);
    if !paths.selector.is_empty() {
        scale.set(&["status", "selector"], paths.selector.as_str());
    }
    scale
}

/// Writes a Scale's desired replicas into an object. Fails with 400 if it is not a valid Scale.
pub(crate) fn apply(paths: &Paths<'_>, object: &mut Object, scale: &Object) -> Result<()> {
    if scale.kind() != "Scale" && !scale.kind().is_empty() {
        return Err(Status::bad_request(format!(
            "expected kind Scale, but got {}",
            scale.kind()
        )));
    }
    let replicas = match scale
        .at(&["spec", "replicas"])
        .filter(|value| !value.is_null())
    {
        None => Some(0),
        Some(value) => value.as_i64().filter(|n| i32::try_from(*n).is_ok()),
    };
    let Some(replicas) = replicas else {
        return Err(Status::bad_request("spec.replicas must be an integer"));
    };
    if replicas < 0 {
        let (mut causes, message) = (Causes::default(), "must be greater than or equal to 0");
        causes.invalid(&Path::new("spec.replicas"), replicas, message);
        return Status::check(&SCALE, object.name(), causes);
    }
    object.set(&paths.spec_replicas, replicas);
    Ok(())
}
