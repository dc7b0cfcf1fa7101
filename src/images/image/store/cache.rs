//! The store's build cache.
//!
//! Like the catalog, `cache.json` is replaced atomically. A cache hit causes no write; usage is saved when
//! the last ingest ends. A new record is written immediately without a sync, and becomes durable with the
//! sync of the next [`Store::commit`]. An unreadable file is treated as an empty cache.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};

use orc_base::clock::SystemClock;
use orc_base::fs::{self, Durability};
use orc_base::{Clock, Context, Error, Kind, Result};
use orc_notation::digest::Digest;
use orc_notation::mount::Sharing;

use crate::store::cache_mount::CacheMount;
use crate::store::cache_records::{
    CacheEntry, CacheKind, CachePrune, CachePruned, CacheRecord, Records, select_for_prune,
};
use crate::store::usage::Usage;
use crate::store::{GcMode, Ingest, Store};

const FILE: &str = "cache.json";
const MAX_FILE_BYTES: u64 = 64 << 20;
/// The default size limit is a tenth of the disk, but at least this.
const MIN_DEFAULT_LIMIT_BYTES: u64 = 2 << 30;

/// The in-memory state of the build cache.
#[derive(Debug)]
pub(super) struct Cache {
    path: PathBuf,
    records: Records,
    /// Keys that running builds have used or created.
    held: HashSet<Digest>,
    /// There is usage that has not been written to the file.
    dirty: bool,
    limit_bytes: u64,
}

impl Cache {
    pub(super) fn open(directory: &Path) -> Self {
        let boot = orc_linux::kernel::boot_id();
        let path = directory.join(FILE);
        let read = || fs::read_json::<Records>(&path, MAX_FILE_BYTES)?.validate_for_boot(&boot);
        let records = read().unwrap_or_else(|error| {
            if error.kind() != Kind::NotFound {
                tracing::warn!(%error, "cannot load the build cache; starting with an empty cache");
            }
            Records::new(&boot)
        });
        Self {
            records,
            held: HashSet::new(),
            dirty: false,
            limit_bytes: default_limit(directory),
            path,
        }
    }

    fn write(&mut self, durability: Durability) -> Result<()> {
        fs::write_json(&self.path, &self.records, durability)?;
        self.dirty = false;
        Ok(())
    }
}

impl Store {
    /// Returns the record for `key` if its files are all present. They are kept until `_ingest` ends.
    pub fn cache_get(&self, _ingest: &Ingest, key: &Digest) -> Option<CacheRecord> {
        let mut cache = self.0.cache.lock();
        let record = cache.records.get(key)?;
        let layer = record.layer.as_ref();
        let blob = record.blob.as_ref();
        let is_complete = layer.is_none_or(|layer| self.0.layers.contains(layer))
            && blob.is_none_or(|blob| self.0.content.contains(&blob.digest));
        cache.dirty = true;
        if !is_complete {
            cache.records.remove(key);
            return None;
        }
        cache.records.touch(key, SystemClock.now());
        cache.held.insert(key.clone());
        cache.records.get(key).cloned()
    }

    /// Whether there is a record for `key`. This does not count as a use.
    pub fn cache_contains(&self, key: &Digest) -> bool {
        self.0.cache.lock().records.get(key).is_some()
    }

    /// Adds a record and fills in its size. Its layer and blob must be in the store.
    pub fn cache_put(&self, _ingest: &Ingest, mut record: CacheRecord) -> Result<()> {
        let layer = match &record.layer {
            Some(layer) => self.0.layers.catalog_entry(layer)?.size_bytes,
            None => 0,
        };
        if let Some(blob) = &record.blob
            && !self.0.content.contains(&blob.digest)
        {
            return Err(Error::not_found(format!("blob {} not found", blob.digest)));
        }
        record.size_bytes = layer + record.blob.as_ref().map_or(0, |blob| blob.size);
        let mut cache = self.0.cache.lock();
        cache.held.insert(record.key.clone());
        if cache.records.has(&record) {
            cache.records.touch(&record.key, record.last_used);
            cache.dirty = true;
            return Ok(());
        }
        let unsynced = self.0.durability == Durability::Synced;
        cache.records.put(record, unsynced);
        cache
            .write(Durability::Process)
            .context(|| "write the build cache record")
    }

    /// Acquires a cache mount, creating it if needed. Waits while another build has it locked.
    pub async fn cache_mount(
        &self,
        ingest: &Ingest,
        id: &str,
        sharing: Sharing,
        description: &str,
    ) -> Result<CacheMount> {
        let mount = self.0.cache_mounts.acquire(id, sharing).await?;
        self.record_directory(ingest, mount, CacheKind::Mount, description)
    }

    /// Makes a cache mount start afresh, unless another build is using it. Blocking.
    pub fn discard_cache_mount(&self, id: &str) -> Result<()> {
        self.0.cache_mounts.discard(id)
    }

    pub(super) fn record_directory(
        &self,
        ingest: &Ingest,
        mount: CacheMount,
        kind: CacheKind,
        description: &str,
    ) -> Result<CacheMount> {
        let key = mount.key();
        if self.cache_get(ingest, &key).is_none() {
            let mut record = CacheRecord::new(key, description, SystemClock.now());
            record.kind = kind;
            self.cache_put(ingest, record)?;
        }
        Ok(mount)
    }

    /// Lists all records, sorted by key.
    pub fn cache_list(&self) -> Result<Vec<CacheEntry>> {
        self.cache_measure(|_| true)?;
        Ok(self.cache_entries())
    }

    /// Removes records, and their unreferenced files once no build is running. Returns the keys that were
    /// removed.
    pub fn cache_remove(&self, keys: &[Digest]) -> Result<Vec<Digest>> {
        let mut removed = Vec::new();
        {
            let mut cache = self.0.cache.lock();
            for key in keys {
                if self.cache_evict(&mut cache, key)? {
                    removed.push(key.clone());
                }
            }
            if !removed.is_empty() {
                self.cache_write(&mut cache)?;
            }
        }
        if !removed.is_empty() {
            self.collect_garbage(GcMode::KeepPartial)?;
        }
        Ok(removed)
    }

    /// Removes the records that `prune` selects, except those in use by a running build.
    pub fn cache_prune(&self, prune: &CachePrune) -> Result<CachePruned> {
        self.cache_measure(|_| true)?;
        let entries = self.cache_entries();
        let keys = self.cache_remove(&select_for_prune(&entries, prune, SystemClock.now()))?;
        let removed: HashSet<_> = keys.iter().collect();
        // Two records may share a layer, whose bytes are freed only with the last of them.
        let remaining = entries
            .iter()
            .filter(|entry| !removed.contains(&entry.record.key));
        let mut seen: HashSet<_> = remaining
            .filter_map(|entry| entry.record.layer.as_ref())
            .collect();
        let freed = entries
            .iter()
            .filter(|entry| removed.contains(&entry.record.key));
        let bytes = freed
            .filter(|entry| !entry.shared)
            .filter(|entry| entry.record.layer.as_ref().is_none_or(|id| seen.insert(id)))
            .map(|entry| entry.record.size_bytes)
            .sum();
        Ok(CachePruned { keys, bytes })
    }

    /// Sets the size limit, which is enforced when no build is running. Zero means unlimited.
    pub fn set_cache_limit(&self, bytes: u64) {
        self.0.cache.lock().limit_bytes = bytes;
    }

    /// Checks `cache.json` and returns its path and the problem, if any. With `repair`, rewrites the file.
    pub(super) fn cache_problem(&self, repair: bool) -> Result<Option<(String, String)>> {
        let mut cache = self.0.cache.lock();
        let problem = match fs::read_json::<Records>(&cache.path, MAX_FILE_BYTES) {
            Err(error) if error.kind() != Kind::NotFound => error.to_string(),
            _ => return Ok(None),
        };
        if repair {
            cache.write(Durability::Process)?;
        }
        Ok(Some((cache.path.display().to_string(), problem)))
    }

    pub(super) fn cache_gc_roots(&self) -> (HashSet<Digest>, HashSet<Digest>) {
        self.0.cache.lock().records.referenced()
    }

    /// The keys of records that are not yet durable. The caller's next sync covers them.
    pub(super) fn cache_unsynced(&self) -> BTreeSet<Digest> {
        self.0.cache.lock().records.unsynced()
    }

    /// Marks these records as durable after a sync.
    pub(super) fn cache_mark_synced(&self, keys: &BTreeSet<Digest>) {
        let mut cache = self.0.cache.lock();
        if cache.records.mark_synced(keys)
            && let Err(error) = cache.write(self.0.durability)
        {
            tracing::warn!(%error, "cannot sync the build cache; it may not survive a power loss");
        }
    }

    /// Trims the cache to its limit and saves its usage. Returns the garbage collection that this requires,
    /// if any.
    pub(super) fn cache_trim_and_save(&self) -> Result<Option<GcMode>> {
        let (held, limit) = {
            let mut cache = self.0.cache.lock();
            if cache.held.is_empty() && !cache.dirty {
                return Ok(None);
            }
            (std::mem::take(&mut cache.held), cache.limit_bytes)
        };
        self.cache_measure(|key| held.contains(key))?;
        let mut cache = self.0.cache.lock();
        let removed = match limit {
            0 => Vec::new(),
            _ => self.cache_keys_over_limit(&cache, limit),
        };
        let mut gc_mode = None;
        for key in removed {
            if self.cache_evict(&mut cache, &key)? {
                gc_mode = Some(GcMode::KeepPartial);
            }
        }
        if let Err(error) = self.cache_write(&mut cache) {
            tracing::warn!(%error, "cannot save build cache usage");
        }
        Ok(gc_mode)
    }

    fn cache_keys_over_limit(&self, cache: &Cache, limit: u64) -> Vec<Digest> {
        let prune = CachePrune {
            keep_bytes: Some(limit),
            ..CachePrune::default()
        };
        select_for_prune(&self.entries(cache), &prune, SystemClock.now())
    }

    /// Removes a record, unless it is a cache mount that is in use. Returns whether it was removed.
    fn cache_evict(&self, cache: &mut Cache, key: &Digest) -> Result<bool> {
        let Some(record) = cache.records.get(key) else {
            return Ok(false);
        };
        if record.kind.is_directory() && !self.0.cache_mounts.move_to_trash(key)? {
            return Ok(false);
        }
        cache.records.remove(key);
        Ok(true)
    }

    pub(super) fn cache_entries(&self) -> Vec<CacheEntry> {
        self.entries(&self.0.cache.lock())
    }

    fn entries(&self, cache: &Cache) -> Vec<CacheEntry> {
        let (_, layers) = self.0.catalog.lock().referenced();
        let entry = |record: &CacheRecord| CacheEntry {
            shared: record.layer.as_ref().is_some_and(|id| layers.contains(id)),
            in_use: cache.held.contains(&record.key),
            record: record.clone(),
        };
        cache.records.all().map(entry).collect()
    }

    /// Updates the sizes of the selected cache mounts.
    fn cache_measure(&self, is_selected: impl Fn(&Digest) -> bool) -> Result<()> {
        let mounts: Vec<_> = {
            let cache = self.0.cache.lock();
            let mounts = cache.records.all();
            mounts
                .filter(|record| record.kind.is_directory() && is_selected(&record.key))
                .map(|record| record.key.clone())
                .collect()
        };
        let mut sizes = HashMap::new();
        for key in mounts {
            let bytes = match self.0.cache_mounts.find(&key)? {
                Some(path) => Usage::measure(&path)?.disk_bytes,
                None => 0,
            };
            sizes.insert(key, bytes);
        }
        let mut cache = self.0.cache.lock();
        for (key, bytes) in sizes {
            cache.records.resize(&key, bytes);
        }
        Ok(())
    }

    /// Writes the records. On a full disk, releases the reserved space so that a prune can succeed.
    fn cache_write(&self, cache: &mut Cache) -> Result<()> {
        cache.write(Durability::Process).or_else(|error| {
            if error.kind() != Kind::Exhausted {
                return Err(error);
            }
            self.0.reserve.release();
            cache.write(Durability::Process)
        })
    }
}

fn default_limit(directory: &Path) -> u64 {
    let tenth = rustix::fs::statvfs(directory)
        .map_or(0, |disk| disk.f_blocks.saturating_mul(disk.f_frsize) / 10);
    tenth.max(MIN_DEFAULT_LIMIT_BYTES)
}
