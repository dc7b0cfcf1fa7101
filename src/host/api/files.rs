//! [`Files`], a part of [`crate::Host`].

use async_trait::async_trait;
use orc_base::{Error, Result};

use crate::archive::{CommitSpec, PathArchive, PathChange, PathStat, WriteOptions};
use crate::stream::{Bytes, Stream};

/// The file systems of containers: `cp`, `export`, `diff` and `commit`.
#[async_trait]
pub trait Files: Send + Sync {
    /// What is at a path of a container, running or not. `NotFound` when nothing is.
    async fn stat_path(&self, name: &str, path: &str) -> Result<PathStat>;

    /// The archive of what is at a path of a container, volumes and bind mounts included, the
    /// kernel's file systems (`/proc`, `/sys`, `/dev`) not. Until the stream ends or is dropped a
    /// container that does not run cannot be started.
    async fn read_path(&self, name: &str, path: &str) -> Result<PathArchive>;

    /// Writes the files of a tar archive, compressed or not, into the directory `path` of a
    /// container. What was written before an error stays. `Invalid` when `path` is no directory,
    /// `Denied` when it is read-only.
    async fn write_path(
        &self,
        name: &str,
        path: &str,
        tar: Stream<Bytes>,
        options: WriteOptions,
    ) -> Result<()>;

    /// Removes what is at these paths of a container, running or not: files, links, and directories
    /// with all below them. What is not there is no failure. `Invalid` for the root directory and for
    /// what something is mounted on or below of, `Denied` when it is read-only.
    async fn remove_paths(&self, name: &str, paths: &[String]) -> Result<()> {
        let _ = (name, paths);
        Err(Error::unsupported(
            "this host does not support removing files from containers",
        ))
    }

    /// The root file system of a container as a tar archive, without what is mounted into it.
    async fn export_container(&self, name: &str) -> Result<Stream<Bytes>>;

    /// How a container differs from its image, in the order of paths.
    async fn container_changes(&self, name: &str) -> Result<Vec<PathChange>>;

    /// Makes an image of a container: its image with one more layer, and what it runs as config.
    /// Returns the image's id.
    async fn commit_container(&self, name: &str, spec: &CommitSpec) -> Result<String>;
}
