//! JSON merge patch, RFC 7396.

use serde_json::Value;

use orc_kube::{MAX_DEPTH, depth};
use orc_kube::{Result, Status};

/// Applies a merge patch: `null` deletes a field, objects are merged, and anything else replaces the old
/// value.
pub(crate) fn apply(mut value: Value, patch: &Value) -> Result<Value> {
    if !patch.is_object() {
        return Err(Status::bad_request("a merge patch must be a JSON object"));
    }
    if depth(patch, MAX_DEPTH) > MAX_DEPTH {
        return Err(Status::bad_request(format!(
            "patch exceeds the maximum nesting depth of {MAX_DEPTH}"
        )));
    }
    json_patch::merge(&mut value, patch);
    Ok(value)
}
