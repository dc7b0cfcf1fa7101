//! [`Files`]: the file system operations of a [`crate::Host`].

use async_trait::async_trait;
use orc_base::{Error, Result};

use crate::container::archive::{CommitSpec, PathArchive, PathChange, PathStat, WriteOptions};
use crate::stream::{Bytes, Stream};

/// The file systems of containers: `cp`, `export`, `diff` and `commit`.
#[async_trait]
pub trait Files: Send + Sync {
    /// The metadata of a path in a container, running or not. Fails with `NotFound` if it does not exist.
    async fn stat_path(&self, name: &str, path: &str) -> Result<PathStat>;

    /// Streams a path of a container as a tar archive. Volumes and bind mounts are included; `/proc`, `/sys`
    /// and `/dev` are not. A stopped container cannot be started until the stream ends or is dropped.
    async fn read_path(&self, name: &str, path: &str) -> Result<PathArchive>;

    /// Extracts a tar archive, compressed or not, into the directory `path` of a container. Files written
    /// before an error remain. Fails with `Invalid` if `path` is not a directory, and with `Denied` if it is
    /// read-only.
    async fn write_path(
        &self,
        name: &str,
        path: &str,
        tar: Stream<Bytes>,
        options: WriteOptions,
    ) -> Result<()>;

    /// Recursively removes paths from a container, running or not. Missing paths are ignored. Fails with
    /// `Invalid` for the root directory and for a path that is or contains a mount point, and with `Denied`
    /// if it is read-only.
    async fn remove_paths(&self, name: &str, paths: &[String]) -> Result<()> {
        let _ = (name, paths);
        Err(Error::unsupported(
            "this host does not support removing files from containers",
        ))
    }

    /// Streams a container's root file system as a tar archive, excluding its mounts.
    async fn export_container(&self, name: &str) -> Result<Stream<Bytes>>;

    /// The paths in which a container differs from its image, sorted.
    async fn container_changes(&self, name: &str) -> Result<Vec<PathChange>>;

    /// Creates an image from a container's image, writable layer and configuration. Returns the image's ID.
    async fn commit_container(&self, name: &str, spec: &CommitSpec) -> Result<String>;
}
