//! Point-in-time snapshots of a node's data, and the replicas and standby copies that are made from them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use orc_base::Result;
use serde::{Deserialize, Serialize};

use crate::Host;
use crate::stream::{Bytes, Stream};
use crate::volume::project_files::ProjectFiles;
use crate::volume::{VolumeData, VolumeSpec};

/// How long containers may stay frozen, unless the user sets another limit.
pub const FREEZE_TIMEOUT: Duration = Duration::from_secs(30);

/// See [`Destination::preserved`].
pub const UNUSED_EXTENSION: &str = "original";

/// A directory or a single file on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Source {
    /// An empty `subpath` is the whole volume.
    Volume {
        name: String,
        subpath: String,
    },
    Image {
        name: String,
        subpath: String,
    },
    Path(PathBuf),
}

impl Source {
    pub fn volume(name: &str) -> Self {
        Self::Volume {
            name: name.to_owned(),
            subpath: String::new(),
        }
    }

    pub fn volume_name(&self) -> Option<&str> {
        match self {
            Self::Volume { name, .. } => Some(name),
            Self::Image { .. } | Self::Path(_) => None,
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Volume { name, .. } => write!(f, "volume {name}"),
            Self::Image { name, .. } => write!(f, "image {name}"),
            Self::Path(path) => path.display().fmt(f),
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SnapshotRequest {
    /// They are captured at the same instant. A file becomes the only entry of a directory.
    pub sources: Vec<Source>,
    /// Only files that changed this recently are copied; `None` copies all. The others are read in place,
    /// which fails with `Expired` once they have changed.
    pub copy_within: Option<Duration>,
    pub freeze_timeout: Duration,
}

/// The values of [`SnapshotRequest::copy_within`] to try in turn, for a consumer whose last snapshot has this
/// age. It needs only the files that changed since, so the first value rarely fails, and the last never does.
pub fn copy_windows(age: Option<Duration>) -> [Option<Duration>; 3] {
    let age = age.unwrap_or_default();
    [
        Some(age + Duration::from_secs(10)),
        Some(age + Duration::from_hours(24)),
        None,
    ]
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SnapshotInfo {
    pub id: String,
    /// How long containers were frozen.
    pub frozen: Duration,
    /// For each source, whether it is a single file.
    pub is_file: Vec<bool>,
    /// A message for each source that does not have what its containers write.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
}

/// Where [`Snapshots::install_replica`] puts the data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    pub source: Source,
    /// The replica holds one file, and `source` names a file.
    pub is_file: bool,
    /// Used if the volume does not exist.
    pub spec: VolumeSpec,
    pub anonymous: bool,
    /// Whether existing data may be replaced.
    pub replace: bool,
    /// The new volume that gets the replaced data. If it has data, an earlier attempt has filled it.
    pub keep_as: Option<String>,
    /// For a directory on the host: the names in it that stay as they are. The replica's get [`UNUSED_EXTENSION`].
    #[serde(default)]
    pub preserved: Vec<String>,
    /// The project's secret files, by absolute path. Those that both the old and the new data have keep their content.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secret_files: Vec<PathBuf>,
}

/// A change to a node's standby copy of a volume. Each complete version of the copy is a generation.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StandbyAction {
    /// Makes the newest generation, if there is one, the base of a replica.
    Seed { replica: String },
    /// Durably stores a patched replica as a generation.
    Save {
        replica: String,
        generation: i64,
        spec: VolumeSpec,
    },
    /// Removes the generations before this one.
    Prune { before: i64 },
    /// `Conflict` if what `Promote` would use differs from its checksums.
    Verify { generation: i64 },
    /// Turns a generation, or else the next newer one, into the volume `name`. Idempotent.
    Promote { generation: i64, name: String },
    /// Renames the node's volume, so that no service finds it. Idempotent.
    SetAside { name: String },
}

/// The generations on one node, by volume. The number is the time of the snapshot in nanoseconds, unless the
/// leader's clock went back, and volumes that were copied together share it.
pub type Generations = BTreeMap<String, BTreeSet<i64>>;

/// Implemented by the engine and by the API client. `source` is an index into the request's sources, and
/// replicas are those of [`VolumeData::create_replica`].
#[async_trait]
pub trait Snapshots: Send + Sync {
    /// Briefly freezes the containers that can write to the sources. Dropping the stream removes the snapshot.
    async fn create_snapshot(&self, request: &SnapshotRequest) -> Result<Stream<SnapshotInfo>>;

    /// The encoded list of a source's entries.
    async fn snapshot_entries(&self, id: &str, source: usize) -> Result<Stream<Bytes>>;

    /// A part of the file at index `entry` of that list. Empty at the end of the file.
    async fn read_snapshot(
        &self,
        id: &str,
        source: usize,
        entry: usize,
        offset: u64,
    ) -> Result<Bytes>;

    /// A source as a tar archive.
    async fn export_snapshot(&self, id: &str, source: usize) -> Result<Stream<Bytes>>;

    /// The block checksums of a replica.
    async fn replica_signature(&self, replica: &str) -> Result<Stream<Bytes>>;

    /// What a replica with this signature lacks of a source.
    async fn snapshot_delta(
        &self,
        id: &str,
        source: usize,
        signature: Stream<Bytes>,
    ) -> Result<Stream<Bytes>>;

    /// Applies a delta, whole or not at all. Returns the size of the file data in it.
    async fn patch_replica(&self, replica: &str, delta: Stream<Bytes>) -> Result<u64>;

    /// Unpacks an uncompressed tar archive of any size into an empty replica.
    async fn fill_replica(&self, replica: &str, tar: Stream<Bytes>) -> Result<()>;

    /// `Conflict` while a running container uses the destination.
    async fn install_replica(&self, replica: &str, destination: &Destination) -> Result<()>;

    async fn update_standby(&self, volume: &str, action: &StandbyAction) -> Result<()>;

    /// The standby copies on this node. Needs no cluster.
    async fn standby_generations(&self) -> Result<Generations>;

    /// The newest generation of a standby copy as a tar archive, unverified.
    async fn export_standby(&self, volume: &str) -> Result<Stream<Bytes>>;
}

/// The API of a node's daemon.
pub trait NodeDaemon: Host + VolumeData + Snapshots + ProjectFiles {}

impl<T: Host + VolumeData + Snapshots + ProjectFiles> NodeDaemon for T {}
