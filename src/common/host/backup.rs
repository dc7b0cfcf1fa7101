//! The daemon's backup API.
//!
//! A restore and a clone are the same steps: [`Backups::open`] a backup or the live data, [`Backups::stage`]
//! each item beside the volumes, and only then [`Backups::install`] them.

mod deployment;
mod manifest;
mod policy;

use std::time::Duration;

use async_trait::async_trait;
use orc_base::Result;
use serde::{Deserialize, Serialize};

pub use crate::backup::deployment::{Backup, Deployment, Restored, Series, Verification};
pub use crate::backup::manifest::{
    Hook, Item, ItemKind, Manifest, ProjectDefinition, ProjectFile, ProjectPath, Scope,
};
pub use crate::backup::policy::{
    Keep, Location, Policy, PolicyStatus, Repository, Retention, S3Credentials,
};
use crate::stream::{Bytes, Stream};
use crate::volume::snapshot::Destination;

/// The size limit of a policy or manifest as JSON.
pub const MAX_DOCUMENT_BYTES: usize = 64 << 20;

/// The [`Backup::host`] of the backups that a cluster makes.
pub fn cluster_origin(cluster_id: &str) -> String {
    format!("cluster-{cluster_id:.12}")
}

/// The progress of an operation. `Done` or `Failed` is the last event.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Event {
    Step(String),
    Bytes {
        done: u64,
        total: u64,
    },
    Warning(String),
    Failed(String),
    /// The ID of what was created. A session or replica exists until the stream is dropped.
    Done(String),
}

/// What a session reads.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Origin {
    Backup {
        repository: Repository,
        id: String,
        /// Fails unless the data root has this many bytes to spare.
        needs_bytes: Option<u64>,
    },
    /// A new snapshot.
    Live {
        scope: Scope,
        freeze_timeout: Duration,
        /// Includes all writable absolute paths that are not excluded.
        #[serde(default)]
        host_paths: bool,
        /// The [titles](Item::title) of a project's items that are not wanted. A path below one of them becomes an item.
        #[serde(default)]
        left_out: Vec<String>,
    },
}

/// What [`Backups::prune`] removes before it frees the unused space.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Removal {
    /// By their full IDs.
    Backups(Vec<String>),
    /// What the retention of this subject's own series does not keep.
    Expired {
        subject: String,
        retention: Retention,
    },
}

/// Implemented by the daemon and by its client. An empty `node` is the daemon itself, outside any cluster.
#[async_trait]
pub trait Backups: Send + Sync {
    /// The policies of this host and, on a manager, of the cluster.
    async fn policies(&self) -> Result<Vec<PolicyStatus>>;

    /// Its password and files are references, which the other methods accept. It has no credentials.
    async fn policy(&self, subject: &str) -> Result<Option<Policy>>;

    async fn set_policy(&self, policy: Policy) -> Result<()>;

    /// Succeeds if there is none.
    async fn remove_policy(&self, subject: &str) -> Result<()>;

    /// Tries the repository of a policy, unless it is the stored one. Returns warnings.
    async fn probe(&self, policy: Policy) -> Result<Vec<String>>;

    async fn deployment(&self, subject: &str) -> Result<Deployment>;

    async fn set_deployment(&self, deployment: Deployment) -> Result<()>;

    async fn prune(&self, repository: Repository, removal: Removal) -> Result<Stream<Event>>;

    /// Makes a backup, and applies the retention. Dropping the stream cancels it.
    async fn create(&self, policy: Policy) -> Result<Stream<Event>>;

    /// Oldest first.
    async fn list(&self, repository: Repository) -> Result<Vec<Backup>>;

    async fn check(&self, repository: Repository, read_data: bool) -> Result<Stream<Event>>;

    /// Where the relative bind sources of a project are now.
    async fn locate(&self, scope: Scope) -> Result<Vec<Item>>;

    /// Opens a session.
    async fn open(&self, origin: Origin) -> Result<Stream<Event>>;

    async fn manifest(&self, session: &str) -> Result<Manifest>;

    /// A tar archive, or the content of an image or of the cluster state.
    async fn read(&self, session: &str, item: usize) -> Result<Stream<Bytes>>;

    /// Copies an item into a new replica on a node.
    async fn stage(&self, session: &str, item: usize, node: &str) -> Result<Stream<Event>>;

    /// Like [`Self::stage`], for an item that was read from another daemon.
    async fn stage_archive(&self, tar: Stream<Bytes>, node: &str) -> Result<Stream<Event>>;

    async fn install(&self, node: &str, replica: &str, destination: Destination) -> Result<()>;
}
