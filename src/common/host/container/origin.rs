//! Identifies a container's project, service or pod from its labels, and selects containers by those.

use std::collections::BTreeMap;

use orc_base::Id;
use serde::{Deserialize, Serialize};

use crate::network::cluster::{POD_CONTAINER, POD_NAME, POD_NAMESPACE, POD_WORKLOAD, STACK};

/// The label that names the Compose project of a container, network, volume or image.
pub const COMPOSE_PROJECT: &str = "com.docker.compose.project";
/// The labels that name a container's project, in order of precedence.
pub const PROJECT_LABELS: [&str; 2] = [COMPOSE_PROJECT, STACK];
/// The labels that name a container's service.
pub const SERVICE_LABELS: [&str; 3] = [
    "com.docker.compose.service",
    "com.docker.swarm.service.name",
    POD_WORKLOAD,
];

/// A container and its owners. Fields that do not apply are empty.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Origin {
    pub id: String,
    pub name: String,
    /// The Compose project or stack.
    pub project: String,
    /// The Compose service, Swarm service or Kubernetes workload.
    pub service: String,
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub pod: String,
    /// The container's name in the pod.
    pub container: String,
}

impl Origin {
    /// Derives the origin from a container's labels.
    pub fn new(id: &str, name: &str, labels: &BTreeMap<String, String>) -> Self {
        let first = |keys: &[&str]| {
            let value = keys.iter().find_map(|key| labels.get(*key));
            value.cloned().unwrap_or_default()
        };
        Self {
            id: id.to_owned(),
            name: name.to_owned(),
            project: first(&PROJECT_LABELS),
            service: first(&SERVICE_LABELS),
            namespace: first(&[POD_NAMESPACE]),
            pod: first(&[POD_NAME]),
            container: first(&[POD_CONTAINER]),
        }
    }

    /// The display name: `POD/CONTAINER` instead of the long name of a Kubernetes container.
    pub fn display_name(&self) -> String {
        if self.name.starts_with("k8s_") && !self.pod.is_empty() {
            return format!("{}/{}", self.pod, self.container);
        }
        self.name.clone()
    }
}

/// Selects containers. Empty fields match everything.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Selector {
    /// A container, service, workload, pod or `POD/CONTAINER`.
    pub name: String,
    /// A Compose project or stack.
    pub project: String,
    /// A Kubernetes namespace.
    pub namespace: String,
}

impl Selector {
    pub fn matches(&self, origin: &Origin) -> bool {
        let name = self.name.as_str();
        let in_stack = origin.service.strip_prefix(&origin.project);
        let is_named = name.is_empty()
            || [&origin.name, &origin.service, &origin.pod]
                .iter()
                .any(|candidate| *candidate == name)
            || in_stack.and_then(|rest| rest.strip_prefix('_')) == Some(name)
            || name.split_once('/') == Some((&origin.pod, &origin.container))
            || name.len() >= Id::SHORT && origin.id.starts_with(name);
        is_named
            && (self.project.is_empty() || self.project == origin.project)
            && (self.namespace.is_empty() || self.namespace == origin.namespace)
    }
}
