//! The names and labels of the sandboxes, containers and volumes that the agent creates.
//!
//! The labels are the only pod state that the agent persists on the node. They use the keys that other
//! Kubernetes tools look for.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use orc_base::Id;
use orc_host::network::cluster::POD_WORKLOAD;
use orc_reconcile::object::ResourceExt;
use orc_swarm::id;
use orc_swarm::keys::{SERVICE, SLOT};

pub(crate) const UID: &str = orc_host::network::cluster::POD_UID;
pub(crate) const NAME: &str = orc_host::network::cluster::POD_NAME;
pub(crate) const NAMESPACE: &str = orc_host::network::cluster::POD_NAMESPACE;
/// The container's name in the pod spec.
const CONTAINER_NAME: &str = orc_host::network::cluster::POD_CONTAINER;
const RESTART_COUNT: &str = "io.kubernetes.container.restartCount";
/// The restart delay, in seconds, that applies when the container exits.
const RESTART_BACKOFF: &str = "io.kubernetes.container.restartWait";
/// The image as written in the pod spec.
const IMAGE: &str = "io.kubernetes.container.image";

/// The pod name is truncated to this many bytes in engine names.
const MAX_POD_NAME_BYTES: usize = 80;

pub(crate) type Labels = BTreeMap<String, String>;

/// The per-container metadata that is stored in labels.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AttemptMeta {
    /// The container's name in the pod spec.
    pub(crate) container: String,
    pub(crate) restart_count: u32,
    /// The restart delay that applies when this attempt exits.
    pub(crate) backoff: Duration,
    /// The image as written in the pod spec.
    pub(crate) image: String,
}

impl AttemptMeta {
    /// The container's labels, including the pod's.
    pub(crate) fn labels(&self, pod: &Pod) -> Labels {
        let mut labels = pod_labels(pod);
        let container_labels = [
            (CONTAINER_NAME, self.container.clone()),
            (RESTART_COUNT, self.restart_count.to_string()),
            (RESTART_BACKOFF, self.backoff.as_secs().to_string()),
            (IMAGE, self.image.clone()),
        ];
        labels.extend(container_labels.map(|(key, value)| (key.to_owned(), value)));
        labels.extend(workload(pod).map(|name| (POD_WORKLOAD.to_owned(), name.to_owned())));
        labels
    }

    /// `None` if the agent did not create the container.
    pub(crate) fn from_labels(labels: &Labels) -> Option<Self> {
        let parse_number = |key| labels.get(key).and_then(|text| text.parse().ok());
        Some(Self {
            container: labels.get(CONTAINER_NAME)?.clone(),
            restart_count: parse_number(RESTART_COUNT).unwrap_or_default(),
            backoff: Duration::from_secs(parse_number(RESTART_BACKOFF).unwrap_or_default().into()),
            image: labels.get(IMAGE).cloned().unwrap_or_default(),
        })
    }
}

/// The name of a pod's controller, or of the Deployment above its ReplicaSet.
fn workload(pod: &Pod) -> Option<&str> {
    let mut owners = pod.metadata.owner_references.iter().flatten();
    let owner = owners.find(|owner| owner.controller == Some(true) && owner.kind != "Node")?;
    let hash = pod.labels().get("pod-template-hash");
    let deployment = hash.and_then(|hash| owner.name.strip_suffix(hash)?.strip_suffix('-'));
    Some(deployment.unwrap_or(&owner.name))
}

/// The labels of every engine resource of a pod.
pub(crate) fn pod_labels(pod: &Pod) -> Labels {
    let labels = [
        (UID, pod.uid()),
        (NAME, pod.name()),
        (NAMESPACE, pod.namespace()),
    ];
    labels
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into()
}

pub(crate) fn sandbox_name(pod: &Pod) -> String {
    let pod_name = truncate_name(pod.name());
    format!("k8s_{pod_name}_{}_{}", pod.namespace(), pod.uid())
}

/// The engine's name for one attempt of a container.
pub(crate) fn container_name(pod: &Pod, container: &str, restart_count: u32) -> String {
    if let Some(task) = task_name(pod, container) {
        return match restart_count {
            0 => task,
            restarts => format!("{task}.{restarts}"),
        };
    }
    let pod_name = truncate_name(pod.name());
    let (namespace, uid) = (pod.namespace(), pod.uid());
    format!("k8s_{container}_{pod_name}_{namespace}_{uid}_{restart_count}")
}

/// Swarm's task name, such as `web.1.c6ryq7mebdto7xn8g3x5yc0d2`. A global service has the node ID in place of
/// the slot. `None` if the container is not a service task.
fn task_name(pod: &Pod, container: &str) -> Option<String> {
    let service = pod.labels().get(SERVICE)?;
    let spec = pod.spec.as_ref()?;
    let is_task = spec
        .containers
        .first()
        .is_some_and(|first| first.name == container);
    let slot_or_node = match pod.annotations().get(SLOT.name) {
        Some(slot) => slot.clone(),
        None => id::from_uid(spec.node_name.as_deref()?),
    };
    is_task.then(|| format!("{service}.{slot_or_node}.{}", id::from_uid(pod.uid())))
}

/// The engine's name for a pod volume.
pub(crate) fn volume_name(uid: &str, volume: &str) -> String {
    format!("k8s_{uid}_{volume}")
}

/// Abbreviates an ID for display.
pub(crate) fn short_id(id: &str) -> &str {
    id.get(..Id::SHORT).unwrap_or(id)
}

fn truncate_name(name: &str) -> &str {
    // Object names are ASCII.
    name.get(..MAX_POD_NAME_BYTES).unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn tasks_get_swarm_names() {
        let pod = |annotations: Value| {
            let pod = json!({
                "metadata": {"name": "web-x", "namespace": "default", "uid": "u",
                    "labels": {SERVICE: "web"}, "annotations": annotations},
                "spec": {"nodeName": "n1", "containers": [{"name": "web"}, {"name": "more"}]},
            });
            serde_json::from_value::<Pod>(pod).unwrap()
        };
        let (task, node) = (id::from_uid("u"), id::from_uid("n1"));
        let replicated = pod(json!({SLOT: "2"}));
        assert_eq!(
            container_name(&replicated, "web", 0),
            format!("web.2.{task}")
        );
        assert_eq!(
            container_name(&replicated, "web", 3),
            format!("web.2.{task}.3")
        );
        let other = container_name(&replicated, "more", 0);
        assert_eq!(other, "k8s_more_web-x_default_u_0");
        let global = container_name(&pod(json!({})), "web", 0);
        assert_eq!(global, format!("web.{node}.{task}"));
    }

    #[test]
    fn labels_round_trip() {
        let meta = AttemptMeta {
            container: "web".into(),
            restart_count: 3,
            backoff: Duration::from_secs(40),
            image: "nginx:1".into(),
        };
        let labels = meta.labels(&Pod::default());
        assert_eq!(AttemptMeta::from_labels(&labels), Some(meta));
        assert_eq!(AttemptMeta::from_labels(&pod_labels(&Pod::default())), None);
    }
}
