//! The list of a node's named volumes, stored in an annotation on its Node.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Node;
use orc_host::container::origin::COMPOSE_PROJECT;
use orc_host::swarm::STACK;
use orc_host::swarm::volumes::is_local;
use orc_host::volume::Volume;
use orc_kube::annotation::{Key, or_warn};
use serde::{Deserialize, Serialize};

use crate::object::ResourceExt;
use orc_host::network::cluster::POD_UID;

pub const ANNOTATION: Key<Inventory> = Key::json("orc.dev/volumes");
/// Kubernetes allows 256 KiB for all annotations of an object.
const MAX_BYTES: usize = 200 << 10;

/// A node's volume report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Inventory {
    /// Maps each volume to its project, or to an empty string.
    pub volumes: BTreeMap<String, String>,
    /// Volumes that disappeared while the daemon was not running, and so were not removed through orc. The
    /// node does not recreate them until the controller takes them off this list.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub missing: BTreeSet<String>,
    /// Whether some volumes did not fit into the annotation.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    truncated: bool,
    /// Whether the report comes from a backup, and the node has not reported since.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub restored: bool,
}

impl Inventory {
    /// Excludes anonymous volumes, pod volumes and network file systems.
    pub fn from_volumes(volumes: &[Volume]) -> Self {
        Self::default().next(volumes, false)
    }

    /// Builds the next report. `restarted` means that an earlier daemon process wrote this one.
    pub fn next(self, volumes: &[Volume], restarted: bool) -> Self {
        let mut missing = self.missing;
        if restarted {
            missing.extend(self.volumes.into_keys());
        }
        for volume in volumes {
            missing.remove(&volume.name);
        }
        let named = volumes.iter().filter(|volume| {
            !volume.anonymous && !volume.labels.contains_key(POD_UID) && is_local(&volume.options)
        });
        let mut bytes: usize = missing.iter().map(|name| name.len() + 3).sum();
        let mut inventory = Self {
            missing,
            ..Self::default()
        };
        for volume in named {
            let project = project(&volume.labels);
            bytes += volume.name.len() + project.escape_default().count() + 6;
            if bytes > MAX_BYTES {
                inventory.truncated = true;
                break;
            }
            inventory.volumes.insert(volume.name.clone(), project);
        }
        inventory
    }

    /// `None` if nothing is known about the node's volumes: it has not reported since it joined or was restored,
    /// or its report is unreadable.
    pub fn current(node: &Node) -> Option<Self> {
        or_warn(ANNOTATION.get(node)).filter(|inventory| !inventory.restored)
    }

    /// Whether the cluster expects this volume on the node to contain data.
    pub fn expects(&self, volume: &str) -> bool {
        self.volumes.contains_key(volume) || self.missing.contains(volume)
    }

    /// Whether the node definitely does not have the volume.
    pub fn lacks(&self, volume: &str) -> bool {
        !self.truncated && !self.volumes.contains_key(volume)
    }
}

/// Whether a node has not reported since a restore, and so may have any volume.
pub fn is_unconfirmed(node: &Node) -> bool {
    // A substring search avoids parsing every node's inventory for each new volume.
    node.annotations()
        .get(ANNOTATION.name)
        .is_some_and(|text| text.contains("\"restored\":true"))
}

/// The Compose project or stack named in a volume's labels.
pub fn project(labels: &BTreeMap<String, String>) -> String {
    let project = labels.get(COMPOSE_PROJECT).or(labels.get(STACK));
    project.cloned().unwrap_or_default()
}
