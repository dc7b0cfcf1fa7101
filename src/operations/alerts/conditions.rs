//! Reads the conditions of an object's status.

use orc_kube::Object;
use serde_json::Value;

pub(crate) fn conditions(object: &Object) -> &[Value] {
    object.list(&["status", "conditions"])
}

pub(crate) fn condition<'a>(object: &'a Object, kind: &str, status: &str) -> Option<&'a Value> {
    conditions(object)
        .iter()
        .find(|entry| entry["type"] == kind && entry["status"] == status)
}
