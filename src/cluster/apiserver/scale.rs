//! The `scale` subresource: an object's desired and current replicas as an `autoscaling/v1` Scale.

use serde_json::json;

use orc_kube::Object;
use orc_kube::{Result, Status};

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
    scale.set(
        &["status"],
        json!({ "replicas": current, "selector": paths.selector }),
    );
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
    let replicas = match scale.at(&["spec", "replicas"]) {
        None => Some(0),
        Some(value) => value.as_i64().filter(|n| i32::try_from(*n).is_ok()),
    };
    let Some(replicas) = replicas else {
        return Err(Status::bad_request("spec.replicas must be an integer"));
    };
    object.set(&paths.spec_replicas, replicas);
    Ok(())
}
