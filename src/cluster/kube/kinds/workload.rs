//! Defaulting and validation shared by the kinds with a pod template.

use serde_json::json;

use crate::field::{Causes, Path};
use crate::json::text;
use crate::kinds::pod_defaults;
use crate::kinds::pod_spec;
use crate::object::Object;

/// Applies the `PodSpec` defaults to the pod template.
pub(crate) fn default_template(object: &mut Object) {
    let template = object
        .as_map_mut()
        .get_mut("spec")
        .and_then(|spec| spec.get_mut("template"));
    let Some(template) = template else {
        return;
    };
    if let Some(spec) = template.get_mut("spec") {
        pod_defaults::set_defaults(spec);
    }
}

/// Validates the pod template. `policies` are the allowed restart policies.
pub(crate) fn validate_template(object: &Object, policies: &[&str], causes: &mut Causes) {
    let path = Path::new("spec").child("template");
    let empty = json!({});
    let spec = object.at(&["spec", "template", "spec"]).unwrap_or(&empty);
    let path = path.child("spec");
    pod_spec::validate(spec, &path, causes);
    let policy = text(spec, "restartPolicy");
    let known = ["Always", "OnFailure", "Never"].contains(&policy);
    if known && !policies.contains(&policy) {
        causes.unsupported(&path.child("restartPolicy"), policy, policies);
    }
    if !object
        .list(&["spec", "template", "spec", "ephemeralContainers"])
        .is_empty()
    {
        causes.forbidden(
            &path.child("ephemeralContainers"),
            "ephemeral containers not allowed in pod template",
        );
    }
    if policies == ["Always"]
        && spec
            .get("activeDeadlineSeconds")
            .is_some_and(|value| !value.is_null())
    {
        causes.forbidden(
            &path.child("activeDeadlineSeconds"),
            "activeDeadlineSeconds in a pod template is not supported",
        );
    }
}
