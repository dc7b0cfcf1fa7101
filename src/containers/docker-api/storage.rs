//! Data that the daemon stores on behalf of the CLI, so that a user needs nothing but access to the socket.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use orc_base::{Error, Name, Result};
use orc_host::image::build_session::BuildSession;
use orc_host::stream::{Bytes, Stream};
use serde::{Deserialize, Serialize};

/// The versions of this many entries fit in one line of a response.
pub const MAX_MIRROR_ENTRIES: usize = 190_000;

/// A temporary directory on the daemon's disk.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StagingDirectory {
    /// Identifies the directory in [`Storage::download`].
    pub name: Name,
    /// The path on the daemon's host.
    pub path: PathBuf,
}

/// The changes to a mirror.
#[derive(Debug, Serialize, Deserialize)]
pub struct MirrorUpdate {
    /// The versions of the entries that were changed or removed.
    pub stale: HashSet<u64>,
    /// The path and version of each entry in the archive.
    pub added: Vec<(String, u64)>,
}

/// The blobs that a daemon's images consist of.
#[derive(Debug, Serialize, Deserialize)]
pub struct Blobs {
    pub digests: Vec<String>,
}

/// A line of a build session.
#[derive(Debug, Serialize, Deserialize)]
pub enum SessionEvent {
    /// The first line, with the name that a build request refers to.
    Opened(Name),
    /// The build waits for one [`Storage::update_mirror`].
    Transfer(TransferRequest),
}

/// Asks the client for files of a build context.
#[derive(Debug, Serialize, Deserialize)]
pub struct TransferRequest {
    /// The name of the context's directory in the build spec.
    pub directory: String,
    /// Relative paths and glob patterns, whose symlinks are followed. Empty selects everything.
    pub paths: Vec<String>,
    pub mirror: Name,
    /// The versions of the mirror's entries.
    pub versions: Vec<u64>,
}

/// The routes of staging directories, build sessions and partial images. Implemented by the daemon and by the client.
#[async_trait]
pub trait Storage: Send + Sync {
    /// The device and inode of a directory, if the daemon can read it.
    async fn directory_identity(&self, path: &Path) -> Result<Option<(u64, u64)>>;

    /// Extracts a tar archive into a new staging directory. The stream yields that directory and
    /// stays open; dropping it removes the directory, so a killed client leaves nothing behind.
    async fn upload(&self, tar: Stream<Bytes>) -> Result<Stream<StagingDirectory>>;

    /// Opens a session through which a build requests the files that its steps read. It lasts until the stream is
    /// dropped.
    async fn open_build_session(&self) -> Result<Stream<SessionEvent>>;

    /// The builder's end of a session that is open. Only the daemon has it.
    fn build_session(&self, name: &Name) -> Result<Arc<dyn BuildSession>> {
        Err(Error::not_found(format!(
            "build session {name} is not open"
        )))
    }

    /// Changes a mirror that is open.
    async fn update_mirror(
        &self,
        name: &Name,
        update: MirrorUpdate,
        tar: Stream<Bytes>,
    ) -> Result<()>;

    async fn image_blobs(&self) -> Result<Blobs> {
        Err(Error::unsupported("partial images are not supported"))
    }

    /// The archive of an image, for a daemon that has the blobs `present`.
    async fn save_image_without(&self, name: &str, present: Blobs) -> Result<Stream<Bytes>> {
        let _ = (name, present);
        Err(Error::unsupported("partial images are not supported"))
    }

    /// The contents of a staging directory as a tar archive.
    async fn download(&self, name: &Name) -> Result<Stream<Bytes>>;
}
