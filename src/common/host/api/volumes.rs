//! [`Volumes`]: the volume operations of a [`crate::Host`].

use async_trait::async_trait;
use orc_base::{Error, Result};

use crate::volume::csi::CsiNode;
use crate::volume::{Volume, VolumeContent, VolumeSpec};

/// Local and plugin volumes.
#[async_trait]
pub trait Volumes: Send + Sync {
    /// Creates a volume, or returns the existing one with that name.
    async fn create_volume(&self, spec: &VolumeSpec) -> Result<Volume>;

    /// Removes a volume that no container uses.
    async fn remove_volume(&self, name: &str, force: bool) -> Result<()>;

    async fn inspect_volume(&self, name: &str) -> Result<Volume>;

    /// All volumes, sorted by name.
    async fn list_volumes(&self) -> Result<Vec<Volume>>;

    /// The volumes that this host has created or used. Never waits for a plugin.
    async fn list_known_volumes(&self) -> Result<Vec<Volume>> {
        self.list_volumes().await
    }

    /// `None` if this host cannot run CSI drivers.
    fn csi(&self) -> Option<&dyn CsiNode> {
        None
    }

    /// Writes directories and files into a volume. The files are replaced atomically, even while running
    /// containers mount the volume, and other files are kept. Fails with `Invalid` for a path outside the
    /// volume.
    async fn write_volume(&self, name: &str, content: &VolumeContent) -> Result<()> {
        let _ = (name, content);
        Err(Error::unsupported(
            "this host does not support writing files to volumes",
        ))
    }
}
