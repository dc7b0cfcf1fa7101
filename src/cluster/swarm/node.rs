//! Extracts problems from a node's conditions.

use orc_kube::Object;
use orc_kube::json::text;

/// The type and message of each true condition other than `Ready`.
pub fn problems(node: &Object) -> impl Iterator<Item = (&str, &str)> {
    let conditions = node.list(&["status", "conditions"]).iter();
    let active = conditions
        .filter(|condition| condition["type"] != "Ready" && condition["status"] == "True");
    active.map(|condition| (text(condition, "type"), text(condition, "message")))
}
