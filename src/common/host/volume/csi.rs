//! The node side of the Container Storage Interface.
//!
//! Each use of a CSI volume by a pod is an engine volume of the driver [`DRIVER`]. Creating it records the
//! intent, [`CsiNode::publish`] mounts it, and [`CsiNode::unpublish`] undoes both.

use std::collections::BTreeMap;

use async_trait::async_trait;
use orc_base::{Error, Result};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// No volume plugin can have this name.
pub const DRIVER: &str = "kubernetes.io/csi";

pub type Properties = BTreeMap<String, String>;

/// The options of an engine volume. They suffice to unpublish it without the API server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publication {
    pub driver: String,
    /// The driver's ID of the volume.
    pub handle: String,
    /// The pod's UID.
    pub pod: String,
    /// The name of the PersistentVolume, or of the pod's inline volume.
    pub volume: String,
    pub mode: Mode,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    Filesystem,
    Block,
    /// An ephemeral file system, which is neither attached nor staged.
    Inline,
}

impl Publication {
    pub fn from_options(options: &Properties) -> Result<Self> {
        let this = Self::deserialize(json!(options)).map_err(|_| {
            Error::invalid("a CSI volume needs a PersistentVolumeClaim or `x-orc-storage`")
        })?;
        // These become file names.
        for name in [&this.driver, &this.pod, &this.volume] {
            if name.is_empty() || name.starts_with('.') || name.contains(['/', '\0']) {
                return Err(Error::invalid(format!(
                    "invalid name {name:?} in a CSI volume"
                )));
            }
        }
        Ok(this)
    }

    pub fn to_options(&self) -> Result<Properties> {
        Ok(Properties::deserialize(json!(self))?)
    }
}

/// Identifies a volume in a Node's `volumesInUse` and `volumesAttached`.
pub fn unique_name(driver: &str, handle: &str) -> String {
    format!("{DRIVER}/{driver}^{handle}")
}

/// How a volume is used.
#[derive(Clone, Default)]
pub struct Capability {
    /// As in a PersistentVolume. Empty means `ReadWriteOnce`.
    pub access_mode: String,
    pub fs_type: String,
    pub mount_flags: Vec<String>,
}

/// Holds secrets, so it is neither stored nor printed.
#[derive(Clone, Default)]
pub struct PublishRequest {
    pub capability: Capability,
    pub read_only: bool,
    pub fs_group: Option<u32>,
    /// Applies unless the driver sets the group itself.
    pub group_change: GroupChange,
    pub volume_context: Properties,
    /// Added to `volume_context` for publishing, but not for staging, which pods share.
    pub pod_context: Properties,
    /// The metadata of the VolumeAttachment.
    pub publish_context: Properties,
    pub stage_secrets: Properties,
    pub publish_secrets: Properties,
}

/// When a volume's files are given to the pod's `fsGroup`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum GroupChange {
    #[default]
    Never,
    OnRootMismatch,
    Always,
}

/// A registered driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodePlugin {
    pub driver: String,
    pub node_id: String,
    pub max_volumes: Option<i32>,
    pub topology: Properties,
}

#[async_trait]
pub trait CsiNode: Send + Sync {
    /// If `path` is one of the kubelet's directories that drivers mount, sets those up and returns where it is
    /// on this host.
    async fn kubelet_path(&self, path: &str) -> Result<Option<String>>;

    /// Registers new drivers, and returns all of them by name. `None` until the kubelet's directories are set up.
    async fn register_plugins(&self) -> Result<Option<Vec<NodePlugin>>>;

    /// Stages and publishes an engine volume, and returns its path. Idempotent.
    async fn publish(&self, name: &str, request: PublishRequest) -> Result<String>;

    /// Grows the file system of a published volume.
    async fn expand(
        &self,
        name: &str,
        capability: Capability,
        bytes: i64,
        secrets: Properties,
    ) -> Result<()>;

    /// Does for a volume without a driver what [`PublishRequest::fs_group`] does.
    async fn apply_fs_group(&self, directory: String, gid: u32, policy: GroupChange) -> Result<()>;
    /// Removes an engine volume even if exited containers refer to it. Idempotent.
    async fn unpublish(&self, name: &str) -> Result<()>;
}
