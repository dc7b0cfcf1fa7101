//! Data that outlives containers.

pub mod aside;
pub mod csi;
pub(crate) mod driver;
pub mod project_files;
pub mod snapshot;
pub mod writers;

use std::collections::BTreeMap;

use async_trait::async_trait;
use orc_base::{Result, Time};
use serde::{Deserialize, Serialize};

use crate::container::Content;
use crate::stream::{Bytes, Stream};
pub use crate::volume::driver::{LOCAL, plugin_name};

/// A volume to make.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct VolumeSpec {
    /// Its name; a random one when empty, which makes the volume anonymous.
    pub name: String,
    /// `local` or the name of a plugin. If empty, any driver that has the name, or else `local`.
    pub driver: String,
    /// Options of the driver: `type`, `o`, `device` of mount(8) for `local`.
    pub options: BTreeMap<String, String>,
    /// For people and filters.
    pub labels: BTreeMap<String, String>,
}

/// A volume that exists.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Volume {
    /// Its name.
    pub name: String,
    /// [`LOCAL`] or the name of a plugin.
    pub driver: String,
    /// Whether its plugin offers the same volume on every host.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub global: bool,
    /// What its plugin reports about it when it is inspected.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub status: BTreeMap<String, serde_json::Value>,
    /// What it was made with.
    pub options: BTreeMap<String, String>,
    /// What it was made with.
    pub labels: BTreeMap<String, String>,
    /// The directory of the machine that holds the data.
    pub mountpoint: String,
    /// When it was made.
    pub created: Time,
    /// Made for one container without a name; removed with it when asked.
    pub anonymous: bool,
}

impl Volume {
    /// Whether the data is in the data root, and not behind a plugin or mount options.
    pub fn owns_data(&self) -> bool {
        self.driver == LOCAL && self.options.is_empty()
    }
}

/// Files often mount these without `:ro`, but they hold nothing of the service.
const SYSTEM_PATHS: [&str; 9] = [
    "/dev",
    "/proc",
    "/sys",
    "/run",
    "/var/run",
    "/lib/modules",
    "/etc/localtime",
    "/etc/timezone",
    "/etc/machine-id",
];

/// Whether what a service writes to this path of its host is its data.
pub fn is_data_path(path: &std::path::Path) -> bool {
    let is_system = SYSTEM_PATHS.iter().any(|system| path.starts_with(system))
        && !path.starts_with("/run/media");
    !is_system && path.extension().is_none_or(|extension| extension != "sock")
}

/// An option of [`VolumeSpec`], a word of `o`: the file system of the volume stays mounted until the volume is
/// removed or the machine starts anew, whoever uses it. So several containers can have memory in common that
/// outlives each of them. As mount(8) has it, words that begin with `x-` are no options of a file system.
pub const STAYS: &str = "x-orc.stays";

/// Who owns a file or directory, and who may do what with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    /// Its owner.
    pub uid: u32,
    /// Its group.
    pub gid: u32,
    /// Its permission bits.
    pub mode: u32,
}

/// What [`crate::Volumes::write_volume`] puts into a volume.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct VolumeContent {
    /// Whose the volume itself is; as it is when absent.
    pub access: Option<Access>,
    /// Directories that have to be there, relative. Those that are made are as the volume itself.
    pub directories: Vec<String>,
    /// Files that appear together in place of those that were written before; those stay when absent.
    pub files: Option<Vec<VolumeFile>>,
}

/// A file of a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeFile {
    /// Where it appears: relative, below the volume.
    pub path: String,
    /// What is in it.
    pub content: Content,
    /// Whose it is.
    pub access: Access,
}

/// Copies the data of a machine's volumes in and out. Implemented by the engine and by the API client.
///
/// A replica is a directory that is brought up to date with another machine's volume, pass by pass:
/// its manifest goes to [`Self::volume_changes`] there, and the result to [`Self::update_replica`].
#[async_trait]
pub trait VolumeData: Send + Sync {
    /// The volume as a tar archive.
    async fn export_volume(&self, name: &str) -> Result<Stream<Bytes>>;

    /// Restores a volume from a tar archive, whole or not at all, and creates it if needed. `Conflict`
    /// while a running container uses it, or if it has data and `replace` is not set.
    async fn import_volume(&self, name: &str, tar: Stream<Bytes>, replace: bool) -> Result<()>;

    /// Turns an anonymous volume into a named one with these additional labels, so that neither the
    /// removal of its container nor `volume prune` deletes it. A named volume is left unchanged.
    async fn retain_volume(&self, name: &str, labels: &BTreeMap<String, String>) -> Result<()>;

    /// Creates an empty replica. The stream yields its ID; dropping the stream removes it.
    async fn create_replica(&self) -> Result<Stream<String>>;

    /// The paths and checksums of a replica.
    async fn replica_manifest(&self, replica: &str) -> Result<Stream<Bytes>>;

    /// What a replica with this manifest lacks of a volume.
    async fn volume_changes(&self, name: &str, manifest: Stream<Bytes>) -> Result<Stream<Bytes>>;

    /// Applies changes. With `verify`, fails unless the replica then equals the source.
    async fn update_replica(
        &self,
        replica: &str,
        changes: Stream<Bytes>,
        verify: bool,
    ) -> Result<()>;

    /// Turns a replica into a new volume, durably. `Conflict` if the name is taken.
    async fn commit_replica(&self, replica: &str, spec: &VolumeSpec) -> Result<()>;
}
