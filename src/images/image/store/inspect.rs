//! The store's support for `check`: lists what should exist, and finds unreferenced files.

use std::collections::HashSet;
use std::path::PathBuf;

use orc_base::{Result, Time, fs};
use orc_notation::digest::Digest;

use crate::store::catalog::{ImageContents, Role};
use crate::store::{GcMode, Ingest, PARTIAL_DOWNLOAD_TTL, Store};
use orc_registry::oci::platform::Platform;

impl Store {
    /// Returns the parts of every image.
    pub(crate) fn image_contents(&self) -> Vec<ImageContents> {
        self.0.catalog.lock().image_contents()
    }

    /// Removes an image's manifests whose blobs are lost, and points their tags at `replacement`.
    pub(crate) fn replace_manifests(
        &self,
        id: &Digest,
        removed: &[Digest],
        replacement: &Digest,
    ) -> Result<()> {
        self.update_catalog(|catalog| {
            catalog.replace_manifests(id, removed, replacement);
            Ok(())
        })
    }

    /// The image's platform, if its config is readable.
    pub(crate) fn platform(&self, id: &Digest) -> Option<Platform> {
        let platform = self.0.content.config(id).ok()?.platform();
        Some(platform).filter(|platform| !platform.architecture.is_empty())
    }

    /// The catalog file that was found corrupt when the store was opened, if any.
    pub(crate) fn damaged_catalog(&self) -> Option<PathBuf> {
        self.0.catalog_file.damaged_file()
    }

    /// Compares the store's metadata files with its in-memory state. Returns the path and problem of each
    /// that differs. With `repair`, rewrites them.
    pub(crate) fn metadata_problems(&self, repair: bool) -> Result<Vec<(String, String)>> {
        let catalog = self.0.catalog.lock();
        let mut problems = match catalog.ids().is_empty() {
            true => Vec::new(),
            false => self.0.catalog_file.problems(&catalog),
        };
        if repair && !problems.is_empty() {
            self.write(&catalog)?;
        }
        drop(catalog);
        problems.extend(self.cache_problem(repair)?);
        Ok(problems)
    }

    /// Lists unreferenced objects. If other ingests besides `_ingest` are running, lists only stale
    /// downloads. With `remove`, deletes the downloads; the rest is left to garbage collection.
    pub(crate) fn unreferenced(
        &self,
        _ingest: &Ingest,
        now: Time,
        remove: bool,
    ) -> Result<Vec<(Role, String)>> {
        let ingests = self.0.ingests.lock();
        let (stale, nameless) = self.0.content.strays(now, PARTIAL_DOWNLOAD_TTL)?;
        let is_only_ingest = ingests.running <= 1;
        let downloads: Vec<_> = match is_only_ingest {
            true => stale.into_iter().chain(nameless).collect(),
            false => stale,
        };
        let mut unreferenced = Vec::new();
        for path in downloads {
            if remove {
                fs::remove_file(&path)?;
            }
            unreferenced.push((Role::Download, path.display().to_string()));
        }
        if !is_only_ingest {
            return Ok(unreferenced);
        }
        let (blobs, layers) = self.gc_roots();
        let blob = |digest: Digest| (Role::Blob, digest.to_string());
        let found = self.0.content.list()?.into_iter();
        unreferenced.extend(found.filter(|digest| !blobs.contains(digest)).map(blob));
        let layers: HashSet<_> = layers.iter().map(Digest::hex).collect();
        let found = self.0.layers.list()?.into_iter();
        let layer = |hex: String| (Role::Layer, hex);
        unreferenced.extend(
            found
                .filter(|hex| !layers.contains(hex.as_str()))
                .map(layer),
        );
        Ok(unreferenced)
    }

    /// Schedules a garbage collection for when the last ingest ends.
    pub(crate) fn gc_after_ingests(&self) {
        self.schedule_gc(GcMode::KeepPartial);
    }
}
