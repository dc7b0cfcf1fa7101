//! Temporary copies of volume data.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_base::{Context, Id, Result, fs};
use orc_host::volume::snapshot::SnapshotInfo;
use orc_image::archive::volume::Manifest;
use orc_snapshot::Snapshot;
use orc_snapshot::delta::Signature;
use tokio::sync::Mutex;

/// Laid out like a volume's directory, and removed when dropped.
pub(crate) struct Replica {
    pub(crate) directory: PathBuf,
    /// The manifest of the data after the last sync pass.
    pub(crate) manifest: Mutex<Manifest>,
    /// What the next delta applies to: a standby copy, or this replica's own data.
    pub(crate) base: Mutex<Option<Base>>,
}

pub(crate) struct Base {
    pub(crate) directory: PathBuf,
    pub(crate) signature: Signature,
}

pub(crate) struct HeldSnapshot {
    pub(crate) snapshot: Snapshot,
    pub(crate) info: SnapshotInfo,
    /// The spool directory and the mounts, which must outlive the snapshot.
    pub(crate) _resources: Box<dyn Send + Sync>,
}

impl Replica {
    pub(crate) fn create(volumes: &Path) -> Result<Arc<Self>> {
        let replica = Self {
            directory: volumes.join(format!(".incoming-{}", Id::random().short())),
            manifest: Mutex::default(),
            base: Mutex::default(),
        };
        fs::create_dir_all(&replica.directory, 0o700)
            .and_then(|()| fs::create_dir_all(&replica.data(), 0o755))
            .context(|| format!("create {}", replica.directory.display()))?;
        Ok(Arc::new(replica))
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.directory.join("_data")
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        let directory = std::mem::take(&mut self.directory);
        tokio::task::spawn_blocking(move || {
            if let Err(error) = fs::remove_dir_all(&directory) {
                tracing::warn!("{error}");
            }
        });
    }
}
