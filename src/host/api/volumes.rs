//! [`Volumes`], a part of [`crate::Host`].

use async_trait::async_trait;
use orc_base::{Error, Result};

use crate::volume::{Volume, VolumeContent, VolumeSpec};

/// Volumes.
#[async_trait]
pub trait Volumes: Send + Sync {
    /// Makes a volume, or returns the one that has the name.
    async fn create_volume(&self, spec: &VolumeSpec) -> Result<Volume>;

    /// Removes a volume that no container uses.
    async fn remove_volume(&self, name: &str, force: bool) -> Result<()>;

    /// One volume.
    async fn inspect_volume(&self, name: &str) -> Result<Volume>;

    /// All volumes, in order of name.
    async fn list_volumes(&self) -> Result<Vec<Volume>>;

    /// The volumes that this host has created or used. Never waits for a plugin.
    async fn list_known_volumes(&self) -> Result<Vec<Volume>> {
        self.list_volumes().await
    }

    /// Puts directories and files into a volume. Whoever reads the files sees all of them as they were
    /// or all as they are, also while containers run that mount the volume; what others wrote stays.
    /// `Invalid` for a path that leaves the volume.
    async fn write_volume(&self, name: &str, content: &VolumeContent) -> Result<()> {
        let _ = (name, content);
        Err(Error::unsupported(
            "this host does not support writing files to volumes",
        ))
    }
}
