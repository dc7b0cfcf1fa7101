//! The local image store: blobs, unpacked layers and the catalog that references them.
//!
//! ```text
//! <directory>/blobs        content.rs
//! <directory>/layers       layers.rs
//! <directory>/images.json  the catalog, replaced atomically, with a backup (catalog_file.rs)
//! <directory>/cache.json   the build cache, replaced atomically (cache.rs)
//! <directory>/cache-mounts cache_mount.rs
//! <directory>/cache-inputs step_inputs.rs
//! <directory>/reserve      reserve.rs
//! ```
//!
//! An image becomes visible through one atomic, synced write of the catalog, after one `syncfs` of all its
//! files. It is removed by the same kind of write, and its files are deleted only afterwards. Unreferenced
//! files are garbage-collected at startup and whenever no ingest is running. A crash therefore leaves an
//! image either complete or absent, plus garbage until the next collection. Interrupted downloads are kept
//! for [`PARTIAL_DOWNLOAD_TTL`].

mod artifacts;
mod cache;
pub mod cache_mount;
pub mod cache_records;
#[cfg(test)]
mod cache_tests;
pub(crate) mod catalog;
pub(crate) mod catalog_file;
pub mod check;
pub(crate) mod compare;
pub mod content;
mod convert;
#[cfg(test)]
mod convert_tests;
pub mod disk_usage;
pub mod index;
pub mod init_files;
mod inspect;
pub mod layer_mounts;
pub mod layers;
mod mirrors;
pub mod partial;
pub(crate) mod rebuild;
pub(crate) mod reserve;
pub mod snapshot;
mod step_inputs;
#[cfg(test)]
mod tests;
pub mod usage;

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use orc_base::clock::SystemClock;
use orc_base::fs::Durability;
use orc_base::{Clock, Context, Error, Kind, Result, fs};
use orc_host::image::Removal;
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

use crate::image::Image;
use crate::store::cache_mount::CacheMounts;
use crate::store::catalog::{Catalog, ImageMatch, NewImage};
use crate::store::catalog_file::CatalogFile;
use crate::store::content::Content;
use crate::store::index::StoredIndex;
use crate::store::layers::Layers;
use crate::store::reserve::Reserve;
use orc_archive::limits::Limits;
use orc_registry::oci::manifest::Manifest;

/// How long an interrupted download is kept.
pub const PARTIAL_DOWNLOAD_TTL: Duration = Duration::from_secs(24 * 60 * 60);

/// The image store in one directory. Clones share all state. Methods block, usually briefly.
#[derive(Debug, Clone)]
pub struct Store(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    content: Content,
    layers: Layers,
    directory: PathBuf,
    catalog_file: CatalogFile,
    reserve: Reserve,
    durability: Durability,
    catalog: Mutex<Catalog>,
    cache: Mutex<cache::Cache>,
    cache_mounts: CacheMounts,
    /// Disk usage of layers, cached on demand.
    layer_sizes: Mutex<HashMap<Digest, u64>>,
    ingests: Mutex<Ingests>,
}

/// The number of running ingests, and the garbage collection to run when the last one ends.
#[derive(Debug, Default)]
struct Ingests {
    running: usize,
    pending_gc: Option<GcMode>,
}

/// How much to garbage-collect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum GcMode {
    /// Keep unreferenced blobs and partial downloads, so that a pull can resume.
    KeepDownloads,
    /// Keep only partial downloads.
    KeepPartial,
    /// Keep nothing.
    Everything,
}

/// An image to commit, whose blobs and layers are all in the store.
#[derive(Debug)]
pub struct Commit<'a> {
    /// A tag is moved to the image; a digest reference is recorded as a repo digest.
    pub reference: Option<&'a Reference>,
    /// The image's digest on its registry: that of the index or of the manifest.
    pub target: Option<&'a Digest>,
    /// The digest of the manifest.
    pub digest: &'a Digest,
    /// The manifest. It and everything it references must be in the store.
    pub manifest: &'a Manifest,
}

impl<'a> Commit<'a> {
    /// A commit of an image that was not pulled from a registry.
    pub fn new(
        digest: &'a Digest,
        manifest: &'a Manifest,
        reference: Option<&'a Reference>,
    ) -> Self {
        Self {
            reference,
            target: None,
            digest,
            manifest,
        }
    }
}

impl Store {
    /// Opens the store in `directory` exclusively, and cleans up after any earlier crash.
    pub fn open(directory: &Path, durability: Durability) -> Result<Self> {
        Self::with_limits(directory, durability, Limits::default())
    }

    /// [`Store::open`] with the daemon's limits for unpacking.
    pub(crate) fn with_limits(
        directory: &Path,
        durability: Durability,
        limits: Limits,
    ) -> Result<Self> {
        fs::create_dir_all(directory, 0o700)
            .context(|| format!("create image store {}", directory.display()))?;
        let content = Content::open(&directory.join("blobs"))?;
        let mut layers = Layers::open(&directory.join("layers"))?;
        layers.limits = limits;
        let file = CatalogFile::new(directory, durability);
        let store = Self(Arc::new(Inner {
            catalog: Mutex::new(load_catalog(&file, &content, &layers)?),
            content,
            layers,
            catalog_file: file,
            directory: directory.to_owned(),
            reserve: Reserve::new(directory),
            durability,
            cache: Mutex::new(cache::Cache::open(directory)),
            cache_mounts: CacheMounts::open(&directory.join("cache-mounts"))?,
            layer_sizes: Mutex::default(),
            ingests: Mutex::default(),
        }));
        store.recover()?;
        if let Err(error) = store.remove_legacy_mirrors() {
            tracing::warn!(%error, "cannot remove old mirrors of build contexts: run `orc builder prune`");
        }
        if let Err(error) = store.convert_unmountable_layers() {
            tracing::warn!(%error, "cannot unpack some EROFS layers into directories");
        }
        Ok(store)
    }

    pub fn content(&self) -> &Content {
        &self.0.content
    }

    pub fn layers(&self) -> &Layers {
        &self.0.layers
    }

    /// Starts an ingest. No blob or layer is garbage-collected until the last [`Ingest`] is dropped, so
    /// anything found in the store stays there.
    pub fn begin_ingest(&self) -> Ingest {
        self.0.ingests.lock().running += 1;
        let (ended, wait) = watch::channel(());
        Ingest {
            guard: Arc::new(IngestGuard {
                store: self.clone(),
                finished: AtomicBool::new(false),
                _ended: ended,
            }),
            ended: wait,
        }
    }

    /// Makes an image visible. All its blobs must be stored and all its layers unpacked.
    pub fn commit(&self, ingest: &Ingest, commit: &Commit<'_>) -> Result<Image> {
        let addition = self.new_image(commit)?;
        let cached = self.cache_unsynced();
        self.sync()?;
        let id = addition.id.clone();
        self.update_catalog(|catalog| {
            catalog.add(addition);
            if let Some(reference) = commit.reference {
                add_reference(catalog, &id, reference, commit)?;
            }
            Ok(())
        })?;
        self.cache_mark_synced(&cached);
        ingest.mark_finished();
        self.update_reserve();
        self.image(&id)
    }

    /// Lists all images in arbitrary order. An image with a corrupt config is logged and skipped.
    pub fn list(&self) -> Result<Vec<Image>> {
        let ids = self.0.catalog.lock().ids();
        let mut images = Vec::with_capacity(ids.len());
        for id in ids {
            match self.image(&id) {
                Ok(image) => images.push(image),
                Err(error) if error.kind() == Kind::NotFound => {}
                Err(error) => tracing::warn!(image = %id, %error, "cannot read image"),
            }
        }
        Ok(images)
    }

    /// Finds an image by name, `name@digest`, ID or ID prefix.
    pub fn find(&self, name: &str) -> Result<Image> {
        let found = self.0.catalog.lock().find(name)?;
        self.image(found.id())
    }

    /// Finds an image and the manifest that `name` refers to.
    pub fn find_manifest(&self, name: &str) -> Result<(Image, Digest)> {
        let (found, manifest) = {
            let catalog = self.0.catalog.lock();
            let found = catalog.find(name)?;
            let manifest = catalog.manifest(&found)?;
            (found, manifest)
        };
        Ok((self.image(found.id())?, manifest))
    }

    /// Returns the ID of the image with this tag.
    pub fn id_for_tag(&self, reference: &Reference) -> Option<Digest> {
        self.0.catalog.lock().id_for_tag(reference).cloned()
    }

    /// Returns the digest of the manifest that a tag refers to.
    pub fn manifest_for_tag(&self, tag: &Reference) -> Option<Digest> {
        self.0.catalog.lock().manifest_for_tag(tag).cloned()
    }

    /// Lists all tags in arbitrary order.
    pub fn tags(&self) -> Vec<Reference> {
        self.0.catalog.lock().tags().cloned().collect()
    }

    /// Whether this is the manifest of some image.
    pub fn has_manifest(&self, digest: &Digest) -> bool {
        self.0.catalog.lock().has_manifest(digest)
    }

    /// Whether an image references this blob as its config, manifest or layer.
    pub fn has_blob(&self, digest: &Digest) -> bool {
        self.0.catalog.lock().has_blob(digest)
    }

    /// The stored blobs that images reference, and that garbage collection therefore keeps.
    pub fn image_blobs(&self) -> HashSet<Digest> {
        let (mut blobs, _) = self.0.catalog.lock().referenced();
        blobs.retain(|blob| self.0.content.contains(blob));
        blobs
    }

    /// Returns an image's diff IDs, lowest first, without reading its config.
    pub fn diff_ids(&self, id: &Digest) -> Result<Vec<Digest>> {
        self.0.catalog.lock().layers(id)
    }

    /// Adds a tag to an image, moving it from any image that has it.
    pub fn tag(&self, name: &str, target: &Reference) -> Result<()> {
        self.update_catalog(|catalog| {
            let found = catalog.find(name)?;
            let manifest = catalog.manifest(&found)?;
            let index = match &found {
                ImageMatch::Tag(_, tag) => catalog.index_for_tag(tag).cloned(),
                ImageMatch::RepoDigest(..) | ImageMatch::Id(_) => None,
            };
            catalog.tag(found.id(), target, &manifest)?;
            catalog.set_index(target, index);
            Ok(())
        })
    }

    /// The index of a tag that names a multi-platform image.
    pub fn index_for_tag(&self, tag: &Reference) -> Option<StoredIndex> {
        self.0.catalog.lock().index_for_tag(tag).cloned()
    }

    /// Sets or clears the index of an existing tag. The caller holds an [`Ingest`].
    pub fn set_index(&self, tag: &Reference, index: Option<&StoredIndex>) -> Result<()> {
        if self.index_for_tag(tag).as_ref() == index {
            return Ok(());
        }
        self.sync()?;
        self.update_catalog(|catalog| {
            catalog.set_index(tag, index.cloned());
            Ok(())
        })
    }

    /// Records that a registry has the image `name` under `digest`.
    pub fn add_repo_digest(
        &self,
        name: &str,
        reference: &Reference,
        digest: &Digest,
    ) -> Result<()> {
        self.update_catalog(|catalog| {
            let found = catalog.find(name)?;
            catalog.add_repo_digest(found.id(), reference.with_digest(digest.clone()));
            Ok(())
        })
    }

    /// Removes a tag, and the image with its last tag. `in_use` returns a container that uses the image, if
    /// any. Returns everything that was removed, including layers.
    pub fn remove(
        &self,
        name: &str,
        force: bool,
        in_use: &dyn Fn(&Digest) -> Option<String>,
    ) -> Result<Vec<Removal>> {
        let id = self.0.catalog.lock().find(name)?.id().clone();
        // Called without the lock, because the callback may look up images.
        let user = in_use(&id);
        let (mut removals, orphans) = self.update_catalog(|catalog| {
            if *catalog.find(name)?.id() != id {
                return Err(Error::conflict(format!(
                    "`{name}` now refers to a different image: try again"
                )));
            }
            let before = catalog.referenced().1;
            let removals = catalog.remove(name, force, &|_| user.clone())?;
            let after = catalog.referenced().1;
            let orphans: Vec<_> = before.difference(&after).cloned().collect();
            Ok((removals, orphans))
        })?;
        removals.extend(orphans.iter().map(|id| Removal::Deleted(id.to_string())));
        if removals
            .iter()
            .any(|removal| matches!(removal, Removal::Deleted(_)))
        {
            self.collect_garbage(GcMode::Everything)?;
        }
        Ok(removals)
    }

    fn image(&self, id: &Digest) -> Result<Image> {
        let config = self.0.content.config(id);
        let config = config.context(|| format!("image {}", id.short()))?;
        self.0.catalog.lock().image(id, config)
    }

    fn new_image(&self, commit: &Commit<'_>) -> Result<NewImage> {
        let content = &self.0.content;
        let (id, layers) = (&commit.manifest.config.digest, &commit.manifest.layers);
        let blobs: Vec<Digest> = layers.iter().map(|layer| layer.digest.clone()).collect();
        let config = content.config(id)?;
        if config.diff_ids.len() != blobs.len() {
            return Err(Error::invalid(format!(
                "the manifest has {} layers, but the image config lists {}",
                blobs.len(),
                config.diff_ids.len()
            )));
        }
        for blob in blobs.iter().chain([commit.digest]) {
            if !content.contains(blob) {
                return Err(Error::not_found(format!("blob {blob} not found")));
            }
        }
        let layers = config
            .diff_ids
            .iter()
            .map(|id| self.0.layers.catalog_entry(id));
        Ok(NewImage {
            id: id.clone(),
            manifest: commit.digest.clone(),
            blobs,
            layers: layers.collect::<Result<_>>()?,
        })
    }

    /// Applies a change to a copy of the catalog, and adopts the copy only after it has been written.
    fn update_catalog<T>(&self, change: impl FnOnce(&mut Catalog) -> Result<T>) -> Result<T> {
        let mut catalog = self.0.catalog.lock();
        let mut changed = catalog.clone();
        let result = change(&mut changed)?;
        if changed != *catalog {
            self.write(&changed)?;
            *catalog = changed;
        }
        Ok(result)
    }

    fn write(&self, catalog: &Catalog) -> Result<()> {
        let write = || self.0.catalog_file.write(catalog);
        write().or_else(|error| {
            if error.kind() != Kind::Exhausted {
                return Err(error);
            }
            self.0.reserve.release();
            write()
        })
    }

    /// Allocates the reserved disk space, or releases it if there are no images to remove.
    fn update_reserve(&self) {
        match self.0.catalog.lock().ids().is_empty() {
            true => self.0.reserve.release(),
            false => self.0.reserve.allocate(self.metadata_bytes()),
        }
    }

    /// The size of the metadata files that a removal rewrites.
    fn metadata_bytes(&self) -> u64 {
        let size = |name| {
            let found = self.0.directory.join(name).symlink_metadata();
            found.map_or(0, |meta| meta.len())
        };
        size("images.json") * 2 + size("cache.json")
    }

    /// Flushes all writes to disk with one `syncfs` instead of one `fsync` per file.
    pub(crate) fn sync(&self) -> Result<()> {
        if self.0.durability == Durability::Synced {
            let directory = File::open(&self.0.directory)?;
            rustix::fs::syncfs(&directory).context(|| "sync the image store")?;
        }
        Ok(())
    }

    /// Collects garbage now, or when the last ingest ends.
    fn collect_garbage(&self, mode: GcMode) -> Result<()> {
        let mut ingests = self.0.ingests.lock();
        if ingests.running > 0 {
            ingests.pending_gc = ingests.pending_gc.max(Some(mode));
            return Ok(());
        }
        self.sweep(mode)?;
        drop(ingests);
        self.0.layers.empty_trash()?;
        self.0.cache_mounts.empty_trash()?;
        self.update_reserve();
        Ok(())
    }

    /// Removes unreferenced blobs and layers. The caller must ensure that no ingest is running. Layers are
    /// only renamed here and deleted later. Continues after errors and returns them all.
    fn sweep(&self, mode: GcMode) -> Result<()> {
        let (blobs, layers) = self.gc_roots();
        let (content, unpacked) = (&self.0.content, &self.0.layers);
        let mut results = vec![self.retain_listings(|_, key| self.cache_contains(key))];
        let layers: HashSet<_> = layers.iter().map(Digest::hex).collect();
        for hex in unpacked.list()? {
            if !layers.contains(hex.as_str()) {
                results.push(unpacked.move_to_trash(&hex));
            }
        }
        for digest in content.list()? {
            if !blobs.contains(&digest) {
                results.push(match mode {
                    GcMode::Everything | GcMode::KeepPartial => content.remove(&digest),
                    // Turn it into a partial download, so that it expires like one.
                    GcMode::KeepDownloads => content.demote(&digest),
                });
            }
        }
        let age = match mode {
            GcMode::Everything => Duration::ZERO,
            GcMode::KeepDownloads | GcMode::KeepPartial => PARTIAL_DOWNLOAD_TTL,
        };
        results.push(content.remove_stale_partials(SystemClock.now(), age));
        Error::all(results.into_iter().filter_map(Result::err))
    }

    /// The garbage collection roots: blobs and layers referenced by an image or the build cache.
    fn gc_roots(&self) -> (HashSet<Digest>, HashSet<Digest>) {
        let (mut blobs, mut layers) = self.0.catalog.lock().referenced();
        let (cached_blobs, cached_layers) = self.cache_gc_roots();
        blobs.extend(cached_blobs);
        layers.extend(cached_layers);
        (blobs, layers)
    }

    /// Cleans up after a crash. Resumable downloads are kept as unverified partial files.
    fn recover(&self) -> Result<()> {
        fs::remove_leftovers(&self.0.directory)?;
        self.0.content.remove_leftovers()?;
        self.0.layers.trash_incomplete()?;
        self.sweep(GcMode::KeepDownloads)?;
        self.update_reserve();
        self.0.cache_mounts.empty_trash()?;
        if !self.0.layers.has_trash()? {
            return Ok(());
        }
        // Layers can be large, so delete them in the background.
        let layers = self.0.layers.clone();
        std::thread::Builder::new()
            .name("image-recover".into())
            .spawn(move || {
                if let Err(error) = layers.empty_trash() {
                    tracing::warn!(%error, "cannot delete the files of removed layers; they will be deleted at the next start");
                }
            })?;
        Ok(())
    }

    /// Schedules a garbage collection for when the last ingest ends.
    fn schedule_gc(&self, mode: GcMode) {
        let mut ingests = self.0.ingests.lock();
        ingests.pending_gc = ingests.pending_gc.max(Some(mode));
    }

    fn end_ingest(&self) -> Result<()> {
        let pending = {
            let mut ingests = self.0.ingests.lock();
            ingests.running -= 1;
            if ingests.running > 0 {
                return Ok(());
            }
            ingests.pending_gc.take()
        };
        // No build is running any more, so the cache can be trimmed to its limit.
        let pending = pending.max(self.cache_trim_and_save()?);
        pending.map_or(Ok(()), |mode| self.collect_garbage(mode))
    }
}

/// A guard that suspends garbage collection while an image is assembled. Clones count as one ingest; every
/// task that works on the image should hold one. Dropping it without [`Store::commit`] or [`Ingest::mark_failed`]
/// counts as cancellation and keeps downloads for resuming.
#[derive(Debug, Clone)]
pub struct Ingest {
    guard: Arc<IngestGuard>,
    ended: watch::Receiver<()>,
}

#[derive(Debug)]
struct IngestGuard {
    store: Store,
    finished: AtomicBool,
    /// Dropped after `Drop::drop` has run, which wakes the waiters.
    _ended: watch::Sender<()>,
}

impl Ingest {
    pub fn store(&self) -> &Store {
        &self.guard.store
    }

    /// Waits until all clones are dropped and the resulting cleanup has finished.
    pub async fn end(self) {
        let Self { guard, mut ended } = self;
        // Dropping the guard may delete files, which blocks.
        let dropped = tokio::task::spawn_blocking(move || drop(guard));
        let _ = dropped.await;
        // `changed` fails once the sender is dropped, which is the event to wait for.
        while ended.changed().await.is_ok() {}
    }

    /// Marks the ingest as failed. Downloads are kept for a retry after a transient error, and discarded
    /// after a permanent one.
    pub fn mark_failed(&self, error: &Error) {
        self.mark_finished();
        self.guard.store.schedule_gc(match error.kind() {
            Kind::Unavailable | Kind::Timeout => GcMode::KeepDownloads,
            _ => GcMode::Everything,
        });
    }

    /// Marks the ingest as finished, and schedules the removal of everything it left unreferenced.
    pub(crate) fn discard_leftovers(&self) {
        self.mark_finished();
        self.guard.store.schedule_gc(GcMode::Everything);
    }

    /// Marks the ingest as finished with nothing to clean up.
    pub fn mark_finished(&self) {
        self.guard.finished.store(true, Ordering::Relaxed);
    }
}

impl Drop for IngestGuard {
    fn drop(&mut self) {
        if !self.finished.load(Ordering::Relaxed) {
            self.store.schedule_gc(GcMode::KeepDownloads);
        }
        if let Err(error) = self.store.end_ingest() {
            tracing::warn!(%error, "cannot clean up after an incomplete image");
        }
    }
}

fn add_reference(
    catalog: &mut Catalog,
    id: &Digest,
    reference: &Reference,
    commit: &Commit<'_>,
) -> Result<()> {
    if reference.digest().is_none() {
        catalog.tag(id, reference, commit.digest)?;
    }
    if let Some(digest) = reference.digest().or(commit.target) {
        catalog.add_repo_digest(id, reference.with_digest(digest.clone()));
    }
    Ok(())
}

/// Loads the catalog, falling back to its backup and then to rebuilding it from the blobs.
fn load_catalog(file: &CatalogFile, content: &Content, layers: &Layers) -> Result<Catalog> {
    let catalog = match file.read()? {
        catalog_file::ReadOutcome::Intact(catalog) => {
            if !catalog.ids().is_empty() && !file.backup_matches(&catalog) {
                file.write_backup(&catalog);
            }
            return Ok(catalog);
        }
        catalog_file::ReadOutcome::FromBackup(catalog) => catalog,
        catalog_file::ReadOutcome::Lost => rebuild::catalog(content, layers)?,
    };
    file.quarantine()?;
    file.write(&catalog)?;
    Ok(catalog)
}
