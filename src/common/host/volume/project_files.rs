//! Images and volumes that carry a Compose project's local files to hosts that do not have them.

use std::collections::BTreeMap;
use std::path::PathBuf;

use async_trait::async_trait;
use orc_base::Result;
use serde::{Deserialize, Serialize};

use crate::container::{ContainerSpec, Mount};
use crate::stream::{Bytes, Stream};
use crate::volume::writers::{PlaceUse, WriterQuery};

/// `orc.local/files/PROJECT:FINGERPRINT` is the image of one file or directory.
pub const FILES_IMAGE: &str = "orc.local/files/";
/// The directory in such an image that holds the content.
pub const CONTENT_DIR: &str = "content";
/// Follows the project name in the name of a volume that backs a writable bind path.
pub const BIND_VOLUME: &str = "_.bind.";
/// Follows the project name in the name of a volume that holds one version of a file or directory. The name ends with
/// its fingerprint.
pub const FILE_VOLUME: &str = "_.file.";
/// Volume mount label: the image from which each node populates the volume.
pub const SEED_LABEL: &str = "orc.dev/seed";
/// Volume label: the project directory that the volume replaces.
pub const DIRECTORY_LABEL: &str = "orc.dev/project-directory";
/// Volume label: the project file that the volume replaces, as `FINGERPRINT:PATH`. The fingerprint is from the time
/// of the copy, and empty if the file has none.
pub const FILE_LABEL: &str = "orc.dev/project-file";
/// Volume label: the bind was pointed at another checkout, so its path is a part of its services' version.
pub const REBOUND_LABEL: &str = "orc.dev/rebound";
/// Volume label: what a client has sent into the volume, as JSON. See [`SentDirectory`].
pub const SENT_LABEL: &str = "orc.dev/sent";
/// Volume mount label: the [`SentDirectory::version`] that a cluster's service was deployed with.
pub const SENT_VERSION_LABEL: &str = "orc.dev/sent-version";
/// Extended attribute of the files in a sent directory that are code, which follow the client beside the server's data.
pub const CODE_XATTR: &[u8] = b"user.orc.code";
/// Its value in a client's archive. The node replaces that by a digest of the file.
pub const UNSEALED: &[u8] = b"1";
/// The modification time of the symbolic links that are code, in seconds. A link cannot have that attribute.
pub const CODE_LINK_TIME: i64 = 1_000_000_007;

/// The part of a sent directory's version that covers its code, if it has any.
pub fn code_version(version: &str) -> Option<&str> {
    version.split_once('-').map(|(_, code)| code)
}

/// The fingerprint and the path in a volume's [`FILE_LABEL`].
pub fn replaced_file(labels: &BTreeMap<String, String>) -> Option<(&str, &str)> {
    labels.get(FILE_LABEL)?.split_once(':')
}

/// Whether a volume holds a project's file or directory.
pub fn is_project_volume(name: &str) -> bool {
    name.contains(BIND_VOLUME) || name.contains(FILE_VOLUME)
}

/// Whether an image of this name can exist only on nodes, never in a registry.
pub fn is_cluster_image(name: &str) -> bool {
    name.starts_with("sha256:") || name.starts_with(FILES_IMAGE)
}

/// The tag that marks an image as a copy from another node. The cluster removes only such images.
pub fn copy_tag(id: &str) -> String {
    format!("orc.local/copy:{}", id.trim_start_matches("sha256:"))
}

/// The image that a node needs for a mount.
pub fn mounted_image(mount: &Mount) -> Option<&str> {
    match mount {
        Mount::Image { image, .. } => Some(image),
        Mount::Volume { labels, .. } => labels.get(SEED_LABEL).map(String::as_str),
        Mount::Bind { .. } | Mount::Tmpfs { .. } => None,
    }
}

/// All images that a node needs for a container.
pub fn required_images(container: &ContainerSpec) -> impl Iterator<Item = &str> {
    let mounted = container.mounts.iter().filter_map(mounted_image);
    mounted.chain([container.image.as_str()])
}

/// The type of file at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PathKind {
    #[default]
    Missing,
    /// Contains only directories, such as those created for a missing bind source.
    Empty,
    /// A directory with data, or one that cannot be read.
    Directory,
    /// A regular file.
    File,
    /// A socket, pipe or device.
    Special,
}

impl PathKind {
    /// Whether replacing the path could lose data.
    pub fn has_content(self) -> bool {
        !matches!(self, Self::Missing | Self::Empty)
    }
}

/// The result of [`ProjectFiles::inspect_path`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PathState {
    pub kind: PathKind,
    /// The inode number and birth time in nanoseconds. Equal on nodes that share a filesystem.
    pub identity: (u64, u64),
    /// A running non-cluster container that can write to the path.
    pub writer: Option<String>,
    /// The content's fingerprint, if it was requested and the path is readable.
    pub fingerprint: Option<String>,
}

/// The result of [`ProjectFiles::sent_directory`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SentDirectory {
    /// The fingerprint of the version that the volume was created with.
    pub first: String,
    /// That of the version that it got last. Empty after an interrupted update.
    pub version: String,
    /// Something has written to it, or has one of its files open for writing.
    pub is_data: bool,
    /// The value of its [`SENT_LABEL`].
    pub label: String,
}

/// Gives a volume another version of its directory. If it [is data](SentDirectory::is_data), it gets only the code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryUpdate {
    /// The volume that has that version.
    pub from: String,
    /// The volume that has the current one. Unless it exists, it gets a copy of a directory that is not data.
    pub keep_as: String,
    /// A file that both sides have changed stays, instead of failing the update.
    #[serde(default)]
    pub is_rollback: bool,
}

/// The request of [`ProjectFiles::attach_volume`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AttachRequest {
    /// If the volume does not exist, it is created as a bind of this directory, or of this file's parent
    /// directory.
    pub path: Option<PathBuf>,
    /// If the volume is a bind of another path, it is pointed at `path`. Running containers keep their mounts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rebind: bool,
    /// If the volume is an unused version of the file `path`, which has not been edited since, that file gets what
    /// services wrote, and the volume is removed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub copy_back: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update: Option<DirectoryUpdate>,
    /// Directories to create in the volume.
    pub directories: Vec<String>,
}

/// Project files on one host. Implemented by the engine and by the API client.
#[async_trait]
pub trait ProjectFiles: Send + Sync {
    /// Follows symbolic links.
    async fn inspect_path(&self, path: PathBuf, fingerprint: bool) -> Result<PathState>;

    /// For each place of the query, the containers that can write to the same device and inode.
    async fn find_writers(&self, query: &WriterQuery) -> Result<Vec<PlaceUse>>;

    /// Atomically creates a volume from a tar archive. Fails with `Conflict` if the volume already has data.
    /// With the fingerprint of a directory as its `version`, the volume becomes a [`SentDirectory`].
    async fn seed_volume(&self, name: &str, version: &str, tar: Stream<Bytes>) -> Result<()>;

    /// `None` unless the volume was seeded with a version. Without `compare`, it reads no file, and notices only the writes
    /// that change their number or total size. It never reads more than was sent.
    async fn sent_directory(&self, name: &str, compare: bool) -> Result<Option<SentDirectory>> {
        let _ = (name, compare);
        Ok(None)
    }

    /// Prepares a volume for mounting.
    async fn attach_volume(&self, name: &str, request: &AttachRequest) -> Result<()>;

    /// The fingerprint that a file had when a move copied it into this volume. `None` for any other volume.
    async fn moved_version(&self, name: &str) -> Result<Option<String>> {
        let _ = name;
        Ok(None)
    }

    /// Removes an unused volume if no data is lost: a bind, an unmodified file version, or a directory that
    /// can be copied back to its path. Returns where the path's previous content was moved.
    async fn release_volume(&self, name: &str) -> Result<Option<PathBuf>>;
}
