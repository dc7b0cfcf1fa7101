//! Identifies the revision of a workload's pod template that a pod or a ReplicaSet has.

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::PodTemplateSpec;

use crate::names;

pub const REVISION: &str = "deployment.kubernetes.io/revision";
pub const POD_TEMPLATE_HASH: &str = "pod-template-hash";
/// The label that identifies the template of a pod or a revision.
pub const REVISION_HASH: &str = "controller-revision-hash";

/// The `controller-revision-hash` of the current template.
pub fn template_hash(set: &DaemonSet) -> String {
    let collisions = set.status.as_ref().and_then(|s| s.collision_count);
    let template = set.spec.as_ref().map(|spec| &spec.template);
    names::short_hash(&template, collisions).unwrap_or_default()
}

/// Whether the ReplicaSet has the Deployment's current template.
pub fn is_newest(deployment: &Deployment, set: &ReplicaSet) -> bool {
    let current = deployment.spec.as_ref().map(|spec| &spec.template);
    let set_template = set.spec.as_ref().and_then(|spec| spec.template.as_ref());
    without_hash(set_template) == without_hash(current)
}

/// A template without its `pod-template-hash` label.
pub fn without_hash(template: Option<&PodTemplateSpec>) -> Option<PodTemplateSpec> {
    let mut template = template.cloned()?;
    let meta = template.metadata.get_or_insert_default();
    if let Some(labels) = &mut meta.labels {
        labels.remove(POD_TEMPLATE_HASH);
        if labels.is_empty() {
            meta.labels = None;
        }
    }
    meta.creation_timestamp = None;
    Some(template)
}
