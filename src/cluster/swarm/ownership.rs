//! Determines which namespace owns a cluster-wide Docker name.

use orc_host::volume::aside::Aside;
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

/// Whether a Namespace enforces Pod Security. Any other's pods may read a node's disk anyway.
pub fn is_confined(namespace: &Object) -> bool {
    confines(namespace, false)
}

/// Whether a pod or workload of this Namespace is kept from other projects' images and volumes. Without a level, that
/// depends on whether a scoped user has named its own.
pub fn confines(namespace: &Object, is_scoped: bool) -> bool {
    let level = namespace.label("pod-security.kubernetes.io/enforce");
    level.map_or(is_scoped, |level| level != "privileged")
}

/// Whether a name fits this namespace and another.
pub fn is_ambiguous(namespace: &str, name: &str) -> bool {
    let candidates = namespaces_of(name);
    candidates.len() > 1 && candidates.iter().any(|other| other == namespace)
}

/// Whether a volume only seems to be the namespace's: `shop_test_db` fits the projects `shop` and `shop_test`.
/// `project` is from its labels, which a volume loses when it is set aside.
pub fn is_foreign_volume(namespace: &str, volume: &str, project: Option<&str>) -> bool {
    match project {
        Some(project) => volume.starts_with(&format!("{project}_")) && label(project) != namespace,
        None => {
            Aside::of(volume).is_some() && prefix_namespaces(volume).any(|other| other != namespace)
        }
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

#[test]
fn a_volume_belongs_to_the_project_that_made_it() {
    for (namespace, volume, project, is_foreign) in [
        ("shop", "shop_test_db", Some("shop"), false),
        ("shop", "shop_test_db", Some("shop_test"), true),
        ("shop-test", "shop_test_db", Some("shop"), true),
        ("shop-test", "shop_test_db", Some("shop_test"), false),
        ("shop", "shop_test_db", None, false),
        ("shop", "shop_inbox", Some("bank"), false),
        ("shop", "shop_db.diverged-20270101T120000", None, false),
        ("shop", "shop_test_db.diverged-20270101T120000", None, true),
        (
            "shop",
            "shop_test_db.replaced-20270101T120000123",
            None,
            true,
        ),
        (
            "shop-test",
            "shop_test_db.standby-20270101T120000",
            None,
            true,
        ),
    ] {
        assert_eq!(
            is_foreign_volume(namespace, volume, project),
            is_foreign,
            "{namespace} {volume}"
        );
    }
}
