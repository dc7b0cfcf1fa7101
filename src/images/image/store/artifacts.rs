//! Storage for indexes and artifacts pushed to the built-in registry, such as Compose projects and
//! signatures.
//!
//! They are only served, never unpacked or listed as images.

use std::collections::BTreeMap;

use orc_base::Result;
use orc_notation::reference::Reference;

use crate::store::index::StoredIndex;
use crate::store::{GcMode, Ingest, Store};

impl Store {
    /// All artifacts by name.
    pub(crate) fn artifacts(&self) -> BTreeMap<Reference, StoredIndex> {
        self.0.catalog.lock().artifacts().clone()
    }

    /// Stores an artifact under `name`. Its blobs must have been added during `ingest`. Blocking.
    pub(crate) fn commit_artifact(
        &self,
        ingest: &Ingest,
        name: &Reference,
        artifact: StoredIndex,
    ) -> Result<()> {
        self.sync()?;
        self.update_catalog(|catalog| Ok(catalog.set_artifact(name, Some(artifact))))?;
        ingest.mark_finished();
        Ok(())
    }

    /// Removes an artifact's name and any blobs that become unreferenced. Returns whether the name existed.
    /// Blocking.
    pub(crate) fn remove_artifact(&self, name: &Reference) -> Result<bool> {
        let removed = self.update_catalog(|catalog| Ok(catalog.set_artifact(name, None)))?;
        if removed {
            self.collect_garbage(GcMode::Everything)?;
        }
        Ok(removed)
    }
}
