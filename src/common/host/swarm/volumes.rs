//! The cluster's named volumes, and the node that holds each one's data.

use async_trait::async_trait;
use orc_base::Result;
use serde::{Deserialize, Serialize};

use crate::container::Mount;
use crate::stream::{Bytes, Stream};
use crate::swarm::ServiceSpec;
use crate::swarm::standby::{Failover, Standby, StandbyRequest};

/// Volume label. If `true`, every node has its own volume and tasks are not pinned to a node.
pub const PER_NODE: &str = "orc.dev/per-node";

/// File systems whose data is not on the node that mounts them.
const REMOTE_TYPES: [&str; 6] = ["nfs", "nfs4", "cifs", "smb3", "ceph", "glusterfs"];

/// Whether a volume with these driver options keeps its data on its node.
pub fn is_local(options: &std::collections::BTreeMap<String, String>) -> bool {
    options
        .get("type")
        .is_none_or(|kind| !REMOTE_TYPES.contains(&kind.as_str()))
}

/// The name of the volume that a mount uses, if it has one and keeps its data on one node.
pub fn local_volume(mount: &Mount) -> Option<&str> {
    match mount {
        Mount::Volume {
            name,
            driver,
            options,
            ..
        } if !name.is_empty() && driver.is_empty() && is_local(options) => Some(name),
        _ => None,
    }
}

/// The role of one node's copy of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum VolumeState {
    /// Services use this copy and are scheduled back to its node.
    Bound,
    /// Found on the node. The first service that mounts it adopts it, unless another copy is bound.
    Available,
    /// Belongs to this node's task of a global service.
    PerNode,
    /// Its services were allowed to start without this data.
    Released,
    /// Left behind by a move or a forced removal. Never used again.
    Obsolete,
}

impl VolumeState {
    /// All states, in the order in which services prefer them.
    pub const ALL: [Self; 5] = [
        Self::Bound,
        Self::Available,
        Self::PerNode,
        Self::Released,
        Self::Obsolete,
    ];

    /// The stored and displayed name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Bound => "bound",
            Self::Available => "available",
            Self::PerNode => "per-node",
            Self::Released => "released",
            Self::Obsolete => "obsolete",
        }
    }
}

/// A volume on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterVolume {
    pub name: String,
    /// The node name. Empty for a volume of a storage class.
    pub node: String,
    pub state: VolumeState,
    /// `ready`, `paused`, `drained`, `down`, `removed` or `volume-missing`.
    pub node_status: String,
    /// The Compose project or stack that created the volume, or empty.
    pub project: String,
    /// The services whose tasks have it mounted.
    pub services: Vec<String>,
    /// `NAMESPACE/NAME` of the PersistentVolumeClaim that it was provisioned for, or empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub claim: String,
    /// Its unfinished move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub journal: Option<crate::journal::Entry>,
}

impl ClusterVolume {
    pub fn has_storage_class(&self) -> bool {
        self.node.is_empty()
    }

    /// Whether its node is reachable and has the data.
    pub fn is_available(&self) -> bool {
        matches!(self.node_status.as_str(), "ready" | "paused" | "drained")
    }
}

/// The request of [`ClusterVolumes::prepare_volumes`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PrepareRequest {
    /// The services that are about to be created or updated.
    pub services: Vec<ServiceSpec>,
    /// Release the volumes on nodes where these services cannot run.
    pub allow_empty: bool,
}

/// The result of [`ClusterVolumes::prepare_volumes`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrepareResponse {
    /// Volumes that were released, or that tasks will wait for.
    pub warnings: Vec<String>,
    /// Always false. The previous release requires this member and the next.
    #[serde(default)]
    pub needs_constraints: bool,
    /// Always true.
    #[serde(default)]
    pub adopted: bool,
    /// For each volume whose services cannot run on its node, a node where they can.
    #[serde(default)]
    pub moves: std::collections::BTreeMap<String, String>,
}

/// A progress event of a volume move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MoveEvent {
    /// The step that is starting.
    Progress(String),
    /// A non-fatal problem: something was left undone.
    Warning(String),
    /// The last event of a move that failed.
    Failed(String),
    /// The last event of a move that succeeded.
    Done,
}

/// The volumes of a cluster. Implemented by a manager and by the API client.
#[async_trait]
pub trait ClusterVolumes: Send + Sync {
    /// Lists all copies of all volumes, sorted by name and node.
    async fn cluster_volumes(&self) -> Result<Vec<ClusterVolume>>;

    /// Assigns new volumes to a node, so that services that share them can run together. `Conflict` if a
    /// service's data is on a removed node, or if several copies are candidates.
    async fn prepare_volumes(&self, request: &PrepareRequest) -> Result<PrepareResponse>;

    /// Removes a volume from all nodes, and returns warnings. A node that is down is an error,
    /// unless `force` marks its copy as obsolete.
    async fn remove_cluster_volume(&self, name: &str, force: bool) -> Result<Vec<String>>;

    /// Moves a volume, and those that its services mount with it. Dropping the stream cancels the move.
    async fn move_volume(&self, name: &str, node: &str) -> Result<Stream<MoveEvent>>;

    /// Binds the restored copy on `node`, and releases the one that was bound.
    async fn bind_volume(&self, name: &str, node: &str) -> Result<()>;

    /// The volumes that have standby copies configured.
    async fn standbys(&self) -> Result<Vec<Standby>>;

    async fn set_standbys(&self, request: &StandbyRequest) -> Result<()>;

    /// Plans a switch to the standby copy on `node`, or to the newest. Executes it if that is `confirmed` and the
    /// volume's node is unavailable.
    async fn fail_over(&self, name: &str, node: Option<&str>, confirmed: bool) -> Result<Failover>;

    /// A node's copy as a tar archive.
    async fn export_from(&self, node: &str, name: &str) -> Result<Stream<Bytes>>;

    /// Restores a volume on a node. The restored copy replaces one on a removed node.
    async fn import_into(
        &self,
        node: &str,
        name: &str,
        tar: Stream<Bytes>,
        replace: bool,
    ) -> Result<()>;
}
