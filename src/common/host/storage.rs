//! Types for disk usage, build cache pruning and storage integrity checks.

pub mod in_use;
pub mod prune;
pub mod unused;

use orc_base::Time;
use serde::{Deserialize, Serialize};

/// Selects what to include in a disk usage report.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct UsageQuery {
    pub images: bool,
    /// The containers' writable layers.
    pub containers: bool,
    /// Restricts `containers` to these names or IDs. Empty means all.
    pub only_containers: Vec<String>,
    pub volumes: bool,
    /// Restricts `volumes` to these names. Empty means all.
    pub only_volumes: Vec<String>,
    pub build_cache: bool,
    /// Everything else under the data root.
    pub other: bool,
}

impl UsageQuery {
    pub fn everything() -> Self {
        Self {
            images: true,
            containers: true,
            only_containers: Vec::new(),
            volumes: true,
            only_volumes: Vec::new(),
            build_cache: true,
            other: true,
        }
    }
}

/// Disk usage in bytes, counted in allocated blocks as du(1) does. Categories that were not requested are
/// empty.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DiskUsage {
    pub images: Vec<ImageUsage>,
    /// The total of all images, with shared layers counted once.
    pub images_bytes: u64,
    /// The part of `images_bytes` that no container's image needs.
    pub images_unused_bytes: u64,
    pub containers: Vec<ContainerUsage>,
    pub volumes: Vec<VolumeUsage>,
    pub build_cache: Vec<CacheUsage>,
    /// Build cache space that is not shared with images.
    pub build_cache_bytes: u64,
    /// Logs, state files and downloads.
    pub other_bytes: u64,
    /// This node's standby copies, which are requested with `other_bytes`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub standbys: Vec<VolumeUsage>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageUsage {
    pub id: String,
    /// The unpacked layers plus their compressed blobs.
    pub bytes: u64,
    /// The part of `bytes` that is shared with other images.
    pub shared_bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerUsage {
    pub id: String,
    /// The size of the writable layer.
    pub bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeUsage {
    pub name: String,
    /// `None` if the data is stored elsewhere.
    pub bytes: Option<u64>,
}

/// A build cache record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheUsage {
    /// The cache key.
    pub id: String,
    /// The keys of the records that it is based on.
    pub parents: Vec<String>,
    /// BuildKit's record type: `regular`, `source.local` or `exec.cachemount`.
    pub kind: String,
    /// The step that created it, such as `RUN make`.
    pub description: String,
    /// A running build uses it.
    pub in_use: bool,
    /// An image shares it, so removing it frees no space.
    pub shared: bool,
    pub bytes: u64,
    pub created: Time,
    pub last_used: Time,
    /// How many times it has been used.
    pub uses: u64,
}

/// Selects the build cache records to prune.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CachePrune {
    /// Also prune records shared with images. For those, only the cache entry is removed.
    pub all: bool,
    /// Stop pruning once the remaining cache is no larger than this.
    pub keep_bytes: Option<u64>,
    /// A record must match all filters: `id`, `parents`, `description`, `type`, `until` and `unused-for`
    /// (durations), `inuse`, `shared`, `private`, `mutable`, `immutable`.
    pub filters: Vec<(String, String)>,
}

/// Options of a storage integrity check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CheckOptions {
    /// Only check that everything exists, without reading contents.
    pub quick: bool,
    /// Repair what can be repaired, and remove unused objects that cannot. Never touches container or user
    /// data.
    pub repair: bool,
}

/// The result of a storage check: counts of the objects examined, and the problems found.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CheckReport {
    pub images: u64,
    pub blobs: u64,
    pub layers: u64,
    pub containers: u64,
    /// Bytes read and verified.
    pub bytes: u64,
    pub findings: Vec<CheckFinding>,
}

/// A problem found by a storage check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckFinding {
    /// The kind of object, such as `blob`, `layer`, `config` or `container`.
    #[serde(rename = "part")]
    pub kind: String,
    /// A digest, file name or ID.
    pub name: String,
    pub problem: String,
    /// The images or containers that need it.
    pub needed_by: Vec<String>,
    pub outcome: CheckOutcome,
    /// An explanation, or advice for the user.
    pub note: String,
}

impl CheckFinding {
    /// Creates an unrepaired finding. `note` advises the user what to do.
    pub fn new(
        kind: &str,
        name: impl Into<String>,
        problem: impl Into<String>,
        note: &str,
    ) -> Self {
        Self {
            kind: kind.into(),
            name: name.into(),
            problem: problem.into(),
            needed_by: Vec::new(),
            outcome: CheckOutcome::Unresolved,
            note: note.into(),
        }
    }

    /// Records the result of a repair.
    pub fn resolve(&mut self, outcome: CheckOutcome, note: impl Into<String>) {
        (self.outcome, self.note) = (outcome, note.into());
    }
}

/// What the check did about a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckOutcome {
    #[serde(rename = "left")]
    Unresolved,
    #[serde(rename = "mended")]
    Repaired,
    #[serde(rename = "dropped")]
    Removed,
}
