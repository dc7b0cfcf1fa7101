//! The client of a build as a source of files, secrets, SSH agents and credentials.
//!
//! A BuildKit client sends nothing in advance: the builder requests whatever the Dockerfile needs. A session
//! works only within one process, so the Docker API client does not forward it.

use std::path::{Path, PathBuf};

use async_trait::async_trait;
use orc_base::Result;
use orc_base::os::Handle;

use crate::image::Credentials;

/// Selects files of a client's directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileFilter {
    /// Relative paths and glob patterns; the targets of symlinks among them are included. Empty
    /// selects everything.
    pub paths: Vec<String>,
    /// Patterns of an ignore file.
    pub excludes: Vec<String>,
}

/// A directory that is reserved for as long as this value lives.
pub type Directory = std::sync::Arc<dyn AsRef<Path> + Send + Sync>;

/// Receives the number of bytes transferred so far.
pub type TransferProgress<'a> = dyn Fn(u64) + Send + Sync + 'a;

/// The result of a build. It is protected from garbage collection until this is dropped.
pub struct BuildResult {
    /// The digest of the manifest, or of the index if there are several platforms. Another build can
    /// use it as the name of an image context.
    pub digest: String,
    /// The root file system for each platform, such as `linux/amd64`.
    pub roots: Vec<(String, Handle)>,
    /// Keeps the layers and blobs alive.
    pub guard: Box<dyn Send + Sync>,
}

/// The builder's view of its client.
#[async_trait]
pub trait BuildSession: Send + Sync {
    /// Identifies the client's directory `name` across builds, if the client can tell.
    async fn directory_key(&self, _name: &str) -> Option<String> {
        None
    }

    /// Copies files of the client's directory `name` into the mirror at `destination`.
    async fn copy_directory(
        &self,
        name: &str,
        filter: &FileFilter,
        destination: Directory,
        progress: &TransferProgress<'_>,
    ) -> Result<()>;

    /// The value of a secret, if the client has it.
    async fn secret(&self, id: &str) -> Result<Option<Vec<u8>>>;

    /// A socket in `directory` that forwards to the client's SSH agent `id`, if there is one. It works
    /// until the session is dropped.
    async fn ssh_agent(&self, id: &str, directory: &Path) -> Result<Option<PathBuf>>;

    /// The client's credentials for a registry.
    async fn credentials(&self, registry: &str) -> Option<Credentials>;

    /// Receives the result of a successful build.
    fn deliver(&self, result: BuildResult);
}

impl std::fmt::Debug for dyn BuildSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("BuildSession")
    }
}
