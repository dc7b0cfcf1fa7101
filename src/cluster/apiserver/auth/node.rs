//! The node authorizer: a node may access only its own objects and those of the pods bound to it.
//!
//! The rules follow Kubernetes' node authorizer and NodeRestriction admission, including the fixes for
//! CVE-2021-25735, CVE-2025-4563 and CVE-2025-5187. A node cannot set its own `ownerReferences`, which would
//! let the garbage collector delete it, and cannot change its taints or the labels that control scheduling.

use serde_json::Value;

use crate::auth::decision::{Attributes, Decision, NodeCondition};
use crate::keys::{self, Setter};
use orc_kube::Object;
use orc_kube::node_keys;

/// The labels that a node reports. As in Swarm, it may not change others, because they determine which pods,
/// and so which secrets, it gets.
const PLATFORM_LABELS: [&str; 2] = ["kubernetes.io/arch", "kubernetes.io/os"];
const HOSTNAME: &str = "kubernetes.io/hostname";

/// Authorizes a request from `node`.
pub(crate) fn decide(node: &str, attributes: &Attributes) -> Decision {
    let is_read = matches!(attributes.verb.as_str(), "get" | "list" | "watch");
    let is_own = attributes.name == node;
    let is_write = matches!(attributes.verb.as_str(), "update" | "patch");
    let allow = Decision::Allow("nodes may access their own resources");
    let allow_if = |condition: bool| {
        if condition {
            allow.clone()
        } else {
            Decision::Deny
        }
    };
    let resource = attributes.resource.as_str();
    let subresource = attributes.subresource.as_str();
    match (attributes.group.as_str(), resource, subresource) {
        // The overlay network and services need to read all nodes. A create request has no name in its path,
        // so `guard` checks the object's name.
        ("", "nodes", "") => allow_if(is_read || attributes.verb == "create" || is_own && is_write),
        ("", "nodes", "status") => allow_if(is_own && (attributes.verb == "get" || is_write)),
        ("", "services" | "endpoints" | "namespaces" | "persistentvolumes", "") => {
            allow_if(is_read)
        }
        ("discovery.k8s.io", "endpointslices", "")
        | ("networking.k8s.io", "networkpolicies", "") => allow_if(is_read),
        ("coordination.k8s.io", "leases", "") => allow_if(
            attributes.namespace == "kube-node-lease"
                && (attributes.verb == "create"
                    || is_own && (attributes.verb == "get" || is_write)),
        ),
        ("" | "events.k8s.io", "events", "") => allow_if(matches!(
            attributes.verb.as_str(),
            "create" | "update" | "patch"
        )),
        ("", "pods", "") if is_read => decide_pod_read(node, attributes),
        // Only its mirror pods: see `check_mirror_pod`.
        ("", "pods", "") if attributes.verb == "create" => allow,
        ("", "pods", "status") if is_write || attributes.verb == "get" => {
            require_pod_on_node(node, attributes)
        }
        ("", "pods", "") if attributes.verb == "delete" => require_pod_on_node(node, attributes),
        ("", "configmaps", "")
            if attributes.verb == "list" && attributes.labels == node_keys::OVERLAY_SELECTOR =>
        {
            Decision::Allow("nodes may list overlay networks")
        }
        ("", "secrets" | "configmaps" | "persistentvolumeclaims", "") if is_read => {
            require_used_on_node(node, attributes)
        }
        ("", "persistentvolumes", "status") if is_write => {
            Decision::AllowIf(NodeCondition::HoldsVolume {
                volume: attributes.name.clone(),
                node: node.to_owned(),
            })
        }
        ("", "persistentvolumeclaims", "status") if attributes.verb == "patch" => {
            require_used_on_node(node, attributes)
        }
        ("storage.k8s.io", "csidrivers", "") => allow_if(is_read),
        ("storage.k8s.io", "csinodes", "") => allow_if(
            attributes.verb == "create" || is_own && (attributes.verb == "get" || is_write),
        ),
        ("storage.k8s.io", "volumeattachments", "") if attributes.verb == "get" => {
            Decision::AllowIf(NodeCondition::OwnsAttachment {
                name: attributes.name.clone(),
                node: node.to_owned(),
            })
        }
        ("", "serviceaccounts", "token") if attributes.verb == "create" => {
            require_used_on_node(node, attributes)
        }
        ("", "serviceaccounts", "") if attributes.verb == "get" => {
            require_used_on_node(node, attributes)
        }
        ("authentication.k8s.io", "tokenreviews", "")
        | ("authorization.k8s.io", "subjectaccessreviews", "") => {
            allow_if(attributes.verb == "create")
        }
        _ => Decision::Deny,
    }
}

/// Allows reading a pod by name if it is bound to the node, or listing with a `spec.nodeName` field selector.
fn decide_pod_read(node: &str, attributes: &Attributes) -> Decision {
    let has_node_selector = attributes
        .fields
        .iter()
        .any(|(field, value)| field == "spec.nodeName" && value == node);
    if has_node_selector {
        return Decision::Allow("nodes may read the pods bound to them");
    }
    require_pod_on_node(node, attributes)
}

fn require_pod_on_node(node: &str, attributes: &Attributes) -> Decision {
    match attributes.name.as_str() {
        "" => Decision::Deny,
        pod => Decision::AllowIf(NodeCondition::RunsPod {
            namespace: attributes.namespace.clone(),
            pod: pod.to_owned(),
            node: node.to_owned(),
        }),
    }
}

/// Requires a single object, named in the path or the field selector, that a pod on the node uses.
fn require_used_on_node(node: &str, attributes: &Attributes) -> Decision {
    let selected = attributes
        .fields
        .iter()
        .find(|(field, _)| field == "metadata.name");
    let name = match (attributes.name.as_str(), selected) {
        ("", Some((_, name))) => name,
        (name, _) => name,
    };
    if name.is_empty() || attributes.namespace.is_empty() {
        return Decision::Deny;
    }
    // A service's registry login is stored outside the namespace of the pods that use it.
    let (namespace, name) = orc_swarm::registry::pull_name(&attributes.namespace, name)
        .filter(|_| attributes.resource == "secrets")
        .unwrap_or((&attributes.namespace, name));
    Decision::AllowIf(NodeCondition::UsesObject {
        resource: attributes.resource.clone(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        node: node.to_owned(),
    })
}

/// Whether `pod` is bound to `node` and its spec references the object.
pub(crate) fn uses(pod: &Object, node: &str, resource: &str, name: &str) -> bool {
    if pod.text(&["spec", "nodeName"]) != node {
        return false;
    }
    let spec = pod.at(&["spec"]).unwrap_or(&Value::Null);
    match resource {
        "serviceaccounts" => spec.get("serviceAccountName").and_then(Value::as_str) == Some(name),
        "secrets" => {
            let keys = [
                "secretRef",
                "secretKeyRef",
                "imagePullSecrets",
                "secret",
                "nodePublishSecretRef",
            ];
            references(spec, &keys, "secretName", name)
        }
        "persistentvolumeclaims" => {
            let is_ephemeral = |volume: &Value| {
                volume["ephemeral"].is_object()
                    && name
                        == format!(
                            "{}-{}",
                            pod.name(),
                            volume["name"].as_str().unwrap_or_default()
                        )
            };
            references(spec, &["persistentVolumeClaim"], "claimName", name)
                || pod.list(&["spec", "volumes"]).iter().any(is_ephemeral)
        }
        "configmaps" => references(
            spec,
            &["configMapRef", "configMapKeyRef", "configMap"],
            "name",
            name,
        ),
        _ => false,
    }
}

/// Whether an object under one of `keys` has `name` or `field` equal to `expected`. The recursion depth was
/// bounded when the pod was written.
fn references(value: &Value, keys: &[&str], field: &str, expected: &str) -> bool {
    let is_reference = |object: &Value| {
        let has_field = |field| object.get(field).and_then(Value::as_str) == Some(expected);
        has_field("name") || has_field(field)
    };
    match value {
        Value::Object(map) => map.iter().any(|(key, child)| {
            let found = keys.contains(&key.as_str())
                && match child {
                    Value::Array(items) => items.iter().any(is_reference),
                    single => is_reference(single),
                };
            found || references(child, keys, field, expected)
        }),
        Value::Array(items) => items
            .iter()
            .any(|item| references(item, keys, field, expected)),
        _ => false,
    }
}

/// Validates a pod that a node creates. Admission separately checks that it references no other object.
pub(crate) fn check_mirror_pod(node: &str, pod: &Object) -> Result<(), &'static str> {
    if pod
        .annotation(orc_kube::pod_rules::MIRROR_ANNOTATION)
        .is_none()
        || pod.text(&["spec", "nodeName"]) != node
    {
        return Err("a node may only create mirror pods that are bound to itself");
    }
    let owners = pod.list(&["metadata", "ownerReferences"]);
    if !matches!(owners, [owner] if owner["kind"] == "Node" && owner["name"] == node && owner["controller"] == true)
    {
        return Err("a mirror pod must be controlled by its node");
    }
    Ok(())
}

/// Rejects a WireGuard key that another node already has: peers would misroute or drop that node's packets.
pub(crate) fn check_own_key(next: &Object, nodes: &[Object]) -> Result<(), String> {
    let key = next.annotation(node_keys::WIREGUARD_KEY);
    let mut others = nodes.iter().filter(|node| node.name() != next.name());
    match others.find(|node| key.is_some() && node.annotation(node_keys::WIREGUARD_KEY) == key) {
        Some(node) => Err(format!(
            "a node may not use the WireGuard key of node {}",
            node.name()
        )),
        None => Ok(()),
    }
}

/// Validates a node's write to its own Node object. `current` is the stored object and `next` the proposed
/// one.
pub(crate) fn check_own_node(current: Option<&Object>, next: &Object) -> Result<(), String> {
    let has_owners = |object: &Object| !object.list(&["metadata", "ownerReferences"]).is_empty();
    if has_owners(next) && !current.is_some_and(has_owners) {
        return Err("a node may not set its own ownerReferences".to_owned());
    }
    let empty = Object::default();
    let current_or_empty = current.unwrap_or(&empty);
    let changed = |field: &str| {
        let [old, new] = [current_or_empty, next].map(|node| node.string_map(&["metadata", field]));
        let all = old.keys().chain(new.keys()).copied();
        Vec::from_iter(all.filter(|key| old.get(key) != new.get(key)))
    };
    for key in changed("labels") {
        let is_own_name = key == HOSTNAME && next.label(key) == Some(next.name());
        if !is_own_name && !PLATFORM_LABELS.contains(&key) {
            return Err(format!("a node may not modify its label {key}"));
        }
    }
    for key in changed("annotations") {
        if keys::is_reserved(key) && !matches!(keys::lookup(key), Some((Setter::Node, _))) {
            return Err(format!("a node may not modify its annotation {key}"));
        }
    }
    let is_cordoned = |node: &Object| node.flag(&["spec", "unschedulable"]);
    if is_cordoned(current_or_empty) && !is_cordoned(next) {
        return Err("a node may not uncordon itself".to_owned());
    }
    let taints = |object: &Object| object.list(&["spec", "taints"]).to_vec();
    if current.is_some() && taints(next) != taints(current_or_empty) {
        return Err("a node may not modify its own taints".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn request_attributes(verb: &str, resource: &str, name: &str) -> Attributes {
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        Attributes {
            verb: verb.to_owned(),
            resource: resource.to_owned(),
            subresource: subresource.to_owned(),
            namespace: "default".to_owned(),
            name: name.to_owned(),
            ..Attributes::default()
        }
    }

    #[test]
    fn lists_overlay_networks_but_no_other_config_maps() {
        let is_allowed = |verb, resource, name, labels: &str| {
            let attributes = Attributes {
                labels: labels.to_owned(),
                ..request_attributes(verb, resource, name)
            };
            matches!(decide("n1", &attributes), Decision::Allow(_))
        };
        let overlays = node_keys::OVERLAY_SELECTOR;
        assert!(is_allowed("list", "configmaps", "", overlays));
        assert!(!is_allowed("list", "configmaps", "", "app=web"));
        assert!(!is_allowed("get", "configmaps", "settings", overlays));
        assert!(!is_allowed("list", "secrets", "", overlays));
    }

    #[test]
    fn is_limited_to_its_own_objects() {
        let allowed =
            |verb, resource, name| decide("n1", &request_attributes(verb, resource, name));
        assert!(matches!(
            allowed("patch", "nodes/status", "n1"),
            Decision::Allow(_)
        ));
        assert!(matches!(allowed("list", "nodes", ""), Decision::Allow(_)));
        assert_eq!(allowed("patch", "nodes/status", "n2"), Decision::Deny);
        assert_eq!(allowed("delete", "nodes", "n1"), Decision::Deny);
        assert_eq!(allowed("update", "nodes", "n2"), Decision::Deny);
        assert_eq!(allowed("update", "pods", "p"), Decision::Deny);
        assert_eq!(allowed("list", "secrets", ""), Decision::Deny);
        assert_eq!(allowed("create", "secrets", "s"), Decision::Deny);
        assert_eq!(allowed("list", "pods", ""), Decision::Deny);
        assert_eq!(allowed("get", "deployments", "d"), Decision::Deny);
        assert!(matches!(
            allowed("get", "secrets", "s"),
            Decision::AllowIf(_)
        ));
        let mut own_pods = request_attributes("watch", "pods", "");
        own_pods.fields = vec![("spec.nodeName".to_owned(), "n1".to_owned())];
        assert!(matches!(decide("n1", &own_pods), Decision::Allow(_)));
        assert_eq!(decide("n2", &own_pods), Decision::Deny);
    }

    fn object(value: Value) -> Object {
        Object::from_value(value).unwrap()
    }

    #[test]
    fn creates_only_its_own_mirror_pods() {
        let mut pod = object(json!({
            "metadata": { "ownerReferences": [{ "kind": "Node", "name": "n1", "controller": true }] },
            "spec": { "nodeName": "n1" },
        }));
        assert!(check_mirror_pod("n1", &pod).is_err());
        pod.set(
            &[
                "metadata",
                "annotations",
                orc_kube::pod_rules::MIRROR_ANNOTATION,
            ],
            "x",
        );
        assert_eq!(check_mirror_pod("n1", &pod), Ok(()));
        assert!(check_mirror_pod("n2", &pod).is_err());
        pod.remove(&["metadata", "ownerReferences"]);
        assert!(check_mirror_pod("n1", &pod).is_err());
    }

    #[test]
    fn reads_what_its_pods_use() {
        let pod = object(json!({
            "metadata": { "name": "web", "namespace": "default" },
            "spec": {
                "nodeName": "n1",
                "serviceAccountName": "robot",
                "imagePullSecrets": [{ "name": "pull" }],
                "volumes": [
                    { "name": "a", "secret": { "secretName": "tls" } },
                    { "name": "b", "projected": { "sources": [{ "secret": { "name": "part" } }] } },
                    { "name": "c", "configMap": { "name": "conf" } },
                ],
                "initContainers": [{ "name": "i", "envFrom": [{ "secretRef": { "name": "env" } }] }],
                "containers": [{ "name": "c", "env": [
                    { "name": "X", "valueFrom": { "configMapKeyRef": { "name": "key", "key": "k" } } },
                ] }],
            },
        }));
        for secret in ["pull", "tls", "part", "env"] {
            assert!(uses(&pod, "n1", "secrets", secret), "{secret}");
        }
        for config in ["conf", "key"] {
            assert!(uses(&pod, "n1", "configmaps", config), "{config}");
        }
        assert!(uses(&pod, "n1", "serviceaccounts", "robot"));
        assert!(!uses(&pod, "n1", "secrets", "conf"));
        assert!(!uses(&pod, "n1", "secrets", "a"));
        assert!(!uses(&pod, "n2", "secrets", "tls"));
    }

    #[test]
    fn cannot_change_protected_node_fields() {
        let node = |extra: Value| {
            let mut node = json!({ "metadata": { "name": "n1", "labels": { "a": "b" } } });
            node["metadata"]["ownerReferences"] = extra["owners"].clone();
            node["spec"]["taints"] = extra["taints"].clone();
            if let Some(label) = extra["label"].as_str() {
                node["metadata"]["labels"][label] = "x".into();
            }
            object(node)
        };
        let plain = node(json!({}));
        assert_eq!(check_own_node(Some(&plain), &plain), Ok(()));
        let owned = node(json!({ "owners": [{ "name": "x" }] }));
        assert!(check_own_node(Some(&plain), &owned).is_err());
        assert!(check_own_node(None, &owned).is_err());
        let tainted = node(json!({ "taints": [{ "key": "x" }] }));
        assert!(check_own_node(Some(&tainted), &plain).is_err());
        for label in [
            "node-role.kubernetes.io/control-plane",
            "node-restriction.kubernetes.io/x",
            "kubernetes.io/role",
            "kubernetes.io/hostname",
            "pci",
            "a",
        ] {
            let labelled = node(json!({ "label": label }));
            assert!(check_own_node(Some(&plain), &labelled).is_err(), "{label}");
        }
        let labelled = node(json!({ "label": "kubernetes.io/arch" }));
        assert_eq!(check_own_node(Some(&plain), &labelled), Ok(()));
        for (key, is_allowed) in [
            (orc_swarm::keys::ATTACHED.name, true),
            (node_keys::DESIRED_CA_STATE, false),
        ] {
            let mut annotated = plain.clone();
            annotated.set(&["metadata", "annotations", key], "x");
            assert_eq!(check_own_node(Some(&plain), &annotated).is_ok(), is_allowed);
        }
    }
}
