//! The records that the engine stores on disk.
//!
//! A container has two: `container.json` holds its configuration and is synced on every change; `state.json`
//! holds its lifecycle state and is not synced (see `restart_marker.rs`). A sandbox has one, in the run root.
//! Each record carries a format version, and a newer one is rejected rather than misread.

use std::collections::BTreeSet;

use orc_base::{Error, Id, Name, Result, Time};
use orc_host::container::sandbox::SandboxSpec;
use orc_host::container::{ContainerSpec, Health, Mount, Probe};
use orc_host::network::{EndpointSpec, NetworkSpec};
use orc_host::volume::Volume;
use orc_net::model::{Network, Sandbox};
use serde::{Deserialize, Serialize};

use crate::config::effective::EffectiveConfig;
use crate::container::lifecycle::{ExitPolicy, Lifecycle};

/// The format that this version writes.
pub(crate) const FORMAT: u32 = 1;

/// A container's configuration. Only rename, update, connect and disconnect change it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ContainerRecord {
    pub format: u32,
    pub id: Id,
    pub name: Name,
    pub created: Time,
    /// The spec as the client sent it.
    pub spec: ContainerSpec,
    /// The image's ID, as `sha256:…`.
    pub image_id: String,
    /// The spec merged over the image's defaults.
    pub effective: EffectiveConfig,
    /// Sorted with parents first. Every volume has a name.
    pub mounts: Vec<Mount>,
    /// The names of the anonymous volumes created for the container.
    pub anonymous: Vec<String>,
    /// Secrets and configs.
    #[serde(default)]
    pub files: Vec<SecretFileRecord>,
    /// The sandbox that the container belongs to.
    #[serde(default)]
    pub sandbox: Option<Id>,
    /// The networks that the container joins.
    #[serde(rename = "places")]
    pub attachments: Vec<Attachment>,
}

impl ContainerRecord {
    /// Whether the output of the first run is held for a client that attaches after the start.
    pub(crate) fn awaits_client(&self) -> bool {
        let label = orc_host::container::AWAIT_ATTACH_LABEL;
        self.spec.labels.contains_key(label)
    }

    pub(crate) fn exit_policy(&self) -> ExitPolicy {
        ExitPolicy {
            restart: self.spec.restart,
            timing: self.spec.restart_pace,
            auto_remove: self.spec.auto_remove,
        }
    }
}

/// A secret or config file of a container. Its content is never part of a record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SecretFileRecord {
    /// The path inside the container.
    pub target: String,
    /// The host file to copy, or `None` if the content is stored next to the record.
    pub source: Option<std::path::PathBuf>,
    pub uid: u32,
    pub gid: u32,
    /// Permission bits.
    pub mode: u32,
}

/// The membership of a container or sandbox in one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attachment {
    /// The network's ID at the time of creation or connection.
    pub network: Id,
    /// The network's name at that time.
    pub network_name: String,
    /// Set for an overlay network. `network` is then the pod network, which all overlays share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlay: Option<OverlayRecord>,
    /// The requested endpoint settings.
    pub spec: EndpointSpec,
}

impl Attachment {
    /// The network ID that users see: the overlay's, if there is one.
    pub(crate) fn network_id(&self) -> &str {
        let overlay = self.overlay.as_ref();
        overlay.map_or(self.network.as_str(), |overlay| overlay.id.as_str())
    }
}

/// The details of an overlay network, cached so that the container can start while no manager responds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OverlayRecord {
    /// The network's ID in the cluster.
    pub id: String,
    /// Whether the network has no external access.
    pub internal: bool,
    /// The network's MTU option.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path_mtu: Option<u32>,
}

/// A container's runtime state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct StateRecord {
    pub format: u32,
    /// The boot ID that this state belongs to. Kernel objects of any other boot no longer exist.
    pub boot: String,
    #[serde(rename = "life")]
    pub lifecycle: Lifecycle,
    /// The network sandbox, while the container runs.
    pub sandbox: Option<Sandbox>,
    /// The health status, while the container runs and if it has a health check.
    pub health: Option<Health>,
    /// An early probe that has passed since the last regular one. `health` is still `starting` then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub early_success: Option<Probe>,
}

impl StateRecord {
    pub(crate) fn new(boot: &str) -> Self {
        Self {
            format: FORMAT,
            boot: boot.into(),
            lifecycle: Lifecycle::new(),
            sandbox: None,
            health: None,
            early_success: None,
        }
    }
}

/// A fully created sandbox.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct SandboxRecord {
    pub format: u32,
    /// The boot ID that the sandbox belongs to.
    pub boot: String,
    pub id: Id,
    pub name: Name,
    pub created: Time,
    pub spec: SandboxSpec,
    /// The hostname that its containers see.
    pub hostname: String,
    /// The networks that the sandbox joins.
    #[serde(rename = "places")]
    pub attachments: Vec<Attachment>,
    /// The resulting network sandbox. `None` if it joins no network.
    pub network: Option<Sandbox>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NetworkRecord {
    pub format: u32,
    pub created: Time,
    /// The requested settings.
    pub spec: NetworkSpec,
    /// The network as the network layer created it.
    pub network: Network,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VolumeRecord {
    pub format: u32,
    /// The volume's metadata. Its data is stored next to the record.
    pub volume: Volume,
    /// The IDs of the mounts that its plugin may hold.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub mounts: BTreeSet<Id>,
}

/// Rejects a record with an unknown format version.
pub(crate) fn check_format(format: u32) -> Result<()> {
    match format {
        FORMAT => Ok(()),
        other => Err(Error::unsupported(format!(
            "unsupported record format {other} (this orc supports {FORMAT}): use the orc version that wrote it"
        ))),
    }
}
