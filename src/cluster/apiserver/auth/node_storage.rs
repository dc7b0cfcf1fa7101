//! What the node authorizer and NodeRestriction allow for the sake of CSI.

use orc_kube::kinds::{CSI_DRIVER, PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM};
use orc_kube::selector::FieldSelector;
use orc_kube::{ListOptions, Object, Objects, Patch, Result, Scope, kinds};
use serde_json::Value;

use crate::auth::node::uses;

/// The secrets of controller calls are only for the driver's sidecars.
const NODE_SECRETS: [&str; 3] = [
    "nodeExpandSecretRef",
    "nodePublishSecretRef",
    "nodeStageSecretRef",
];

/// Whether a PersistentVolume that is bound to the claim of a pod on `node` refers to a Secret.
pub(crate) async fn needs_secret(
    objects: &dyn Objects,
    node: &str,
    namespace: &str,
    name: &str,
) -> Result<bool> {
    let all = ListOptions::default();
    let on_node = ListOptions {
        fields: FieldSelector::equal("spec.nodeName", node),
        ..ListOptions::default()
    };
    let pods = objects
        .list(&Scope::all(&kinds::POD), &on_node)
        .await?
        .items;
    let volumes = objects
        .list(&Scope::all(&PERSISTENT_VOLUME), &all)
        .await?
        .items;
    Ok(volumes.iter().any(|volume| {
        let mut secrets = NODE_SECRETS
            .iter()
            .map(|field| volume.get(&["spec", "csi", field]));
        let claim = |field| volume.text(&["spec", "claimRef", field]);
        secrets.any(|secret| secret["namespace"] == namespace && secret["name"] == name)
            && volume.text(&["status", "phase"]) == "Bound"
            && pods.iter().any(|pod| {
                pod.namespace() == claim("namespace")
                    && uses(pod, node, PERSISTENT_VOLUME_CLAIM.plural, claim("name"))
            })
    }))
}

/// Whether a patch of a claim only reports an expansion.
pub(crate) fn reports_expansion(patch: &Patch) -> bool {
    let has_only = |value: &Value, keys: &[&str]| {
        value
            .as_object()
            .is_some_and(|map| map.keys().all(|key| keys.contains(&key.as_str())))
    };
    matches!(patch, Patch::Merge(patch) if has_only(patch, &["metadata", "status"])
        && has_only(&patch["metadata"], &["resourceVersion"])
        && has_only(&patch["status"], &["allocatedResourceStatuses", "capacity", "conditions"]))
}

/// `next` without the topology labels that it adds. Labels decide which pods, and so which secrets, a node gets.
/// It may therefore add only these, only once an administrator has installed a driver, and never change them.
pub(crate) async fn without_new_topology(
    objects: &dyn Objects,
    current: Option<&Object>,
    next: &Object,
) -> Result<Object> {
    let mut rest = next.clone();
    for key in next.labels().into_keys() {
        if let Some((prefix, _)) = key.split_once('/')
            && current.is_some_and(|current| current.label(key).is_none())
        {
            let drivers = objects
                .list(&Scope::all(&CSI_DRIVER), &ListOptions::default())
                .await?;
            if drivers
                .items
                .iter()
                .any(|driver| prefix.starts_with("topology.") || prefix == driver.name())
            {
                rest.remove(&["metadata", "labels", key]);
            }
        }
    }
    Ok(rest)
}
