//! Determines which namespace owns a cluster-wide Docker name.

use orc_kube::Object;
use serde_json::Value;

use crate::names::{DEFAULT_NAMESPACE, MAX_NAME_LEN, label, prefix_namespaces};

fn is_valid_name(name: &str) -> bool {
    name.len() <= MAX_NAME_LEN
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'))
}

/// Whether a stack or project is deployed to this namespace.
pub fn is_stack_of(namespace: &str, stack: &str) -> bool {
    is_valid_name(stack) && label(stack) == namespace
}

/// The namespaces that a name can belong to, the most specific last: `shop` and `shop-test` for `shop_test_web`.
pub fn namespaces_of(name: &str) -> Vec<String> {
    // Any other template could expand to a longer prefix.
    let name = name
        .trim_end_matches("{{.Task.Slot}}")
        .trim_end_matches("{{.Node.ID}}");
    // Nodes name the volumes of all pods `k8s_UID_NAME`.
    if !is_valid_name(name) || name.starts_with("k8s_") {
        Vec::new()
    } else if name.contains('_') {
        prefix_namespaces(name).collect()
    } else {
        vec![DEFAULT_NAMESPACE.to_owned()]
    }
}

/// Whether a stored revision consists of a workload followed by Services, all in the namespace of `workload`.
/// This matters because a rollback writes them with the privileges of the control plane.
pub fn is_revision_of(workload: &Object, objects: &[Value]) -> bool {
    objects.iter().enumerate().all(|(index, object)| {
        let kinds: &[&str] = if index == 0 {
            &["Deployment", "DaemonSet", "Job"]
        } else {
            &["Service"]
        };
        let metadata = &object["metadata"];
        kinds.iter().any(|kind| object["kind"] == *kind)
            && metadata["namespace"] == workload.namespace()
            && matches!(metadata["annotations"], Value::Null | Value::Object(_))
            && object["spec"].is_object()
    })
}
