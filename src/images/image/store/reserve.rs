//! Reserved disk space that allows removing images when the disk is full.
//!
//! Removing an image rewrites the catalog, which needs space before it frees any. The reserve is a file that
//! can be deleted first. It is recreated as soon as there is room.

use std::path::{Path, PathBuf};

use orc_base::fs::{self, Durability};

/// The minimum size of the reserve, and its growth increment.
const STEP_BYTES: u64 = 256 << 10;

/// The reserve file.
#[derive(Debug)]
pub(crate) struct Reserve(PathBuf);

impl Reserve {
    pub(crate) fn new(directory: &Path) -> Self {
        Self(directory.join("reserve"))
    }

    /// Reserves space for rewriting `bytes`. Best effort: without a reserve, only removal on a full disk may
    /// fail.
    pub(crate) fn allocate(&self, bytes: u64) {
        let target_size = bytes.next_multiple_of(STEP_BYTES).max(STEP_BYTES);
        let current_size = self.0.symlink_metadata().map_or(0, |meta| meta.len());
        if current_size >= target_size {
            return;
        }
        let bytes = vec![0; usize::try_from(target_size).unwrap_or(0)];
        if let Err(error) = fs::write_atomic(&self.0, &bytes, Durability::Process) {
            tracing::debug!(%error, "cannot reserve disk space");
        }
    }

    /// Frees the reserved space.
    pub(crate) fn release(&self) {
        if let Err(error) = fs::remove_file(&self.0) {
            tracing::warn!(%error, "cannot release the reserved disk space");
        }
    }
}
