//! The four Kubernetes patch types.
//!
//! JSON patch (`json`), JSON merge patch (`merge`) and strategic merge patch (`strategic`) are pure functions
//! of the object and the patch. The other modules are the pure parts of server-side apply, which
//! `local::managed` puts together.

pub(crate) mod entries;
pub(crate) mod fields;
pub(crate) mod go_form;
mod json;
pub(crate) mod last_applied;
mod merge;
mod strategic;
pub(crate) mod typed;

use orc_kube::Object;
use orc_kube::Patch;
use orc_kube::kind::ObjectKind;
use orc_kube::{Reason, Result, Status};

/// Applies any patch type except server-side apply. Fails with 400 or 422 if the patch cannot be applied.
pub(crate) fn apply(kind: &ObjectKind, object: &Object, patch: &Patch) -> Result<Object> {
    let value = object.clone().into_value();
    let patched = match patch {
        Patch::Json(operations) => json::apply(kind, object.name(), value, operations)?,
        Patch::Merge(patch) => merge::apply(value, patch)?,
        Patch::Strategic(_) if kind.custom => {
            let message = "the body of the request was in an unknown format - accepted media types include: application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml";
            return Err(Status::new(Reason::UnsupportedMediaType, message));
        }
        Patch::Strategic(patch) => strategic::apply(kind, value, patch)?,
        Patch::Apply(_) => {
            let message = "an apply patch cannot be handled as a regular patch";
            return Err(Status::new(Reason::InternalError, message));
        }
    };
    Object::from_value(patched)
        .map_err(|error| Status::bad_request(format!("the patched object is invalid: {error}")))
}
