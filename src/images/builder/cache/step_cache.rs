//! Looks up a step in the build cache, and commits the changes of an executed step as a layer.
//!
//! On a miss the step writes to an overlayfs upper directory, which is hashed, moved into the layer store and
//! recorded under the step's keys. Its blob is packed in the background.
//!
//! Concurrent steps with the same key wait for the first. As in BuildKit, a step that changes nothing
//! produces no layer, and its history entry is marked as empty.

use std::path::PathBuf;
use std::sync::Arc;

use orc_archive::linux::attributes::{remove_acls, set_owner_and_mode};
use orc_archive::pipe::blocking;
use orc_base::clock::SystemClock;
use orc_base::{Clock, Context, Result, Time, fs};
use orc_image::pack::blob::{LayerBlob, blob_and_layer};
use orc_image::pack::layer::{Fill, PackOptions, RootAttrs, layer};
use orc_image::store::cache_records::CacheRecord;
use orc_image::transfer::flight::Flight;
use orc_notation::digest::{Digest, Hasher};
use orc_registry::oci::manifest::Descriptor;

use crate::cache::miss::{Explainer, Lookup};
use crate::executor::shared::BuildState;
use crate::rootfs::layer_chain::LayerChain;

#[derive(Debug, Clone)]
pub(crate) struct StepResult {
    /// The root file system after the step.
    pub(crate) chain: LayerChain,
    /// `None` if the step changed nothing.
    pub(crate) layer: Option<Digest>,
    pub(crate) created: Time,
    /// The cache keys under which the result is recorded.
    pub(crate) keys: Vec<Digest>,
    /// Whether the result came from the build cache.
    pub(crate) cached: bool,
}

/// The writable overlayfs directories of a step.
#[derive(Debug)]
pub(crate) struct UpperDir {
    /// Becomes the layer.
    pub(crate) upper: PathBuf,
    /// The overlayfs work directory.
    pub(crate) work: PathBuf,
    /// The initial owner and mode of `/`; `None` for an independent layer.
    root_attrs: Option<RootAttrs>,
    /// The result of [`UpperDir::store_with`].
    stored: Option<LayerBlob>,
}

impl UpperDir {
    /// Creates the directories for changes on top of `parent`, or for an independent layer (`COPY --link`) if
    /// it is `None`.
    pub(crate) fn create(shared: &BuildState, parent: Option<&LayerChain>) -> Result<Self> {
        let directory = shared.work_dir.create_subdir("step")?;
        let (upper, task_shared) = (directory.join("upper"), directory.join("work"));
        fs::create_dir_all(&upper, 0o755)?;
        remove_acls(&upper)?;
        fs::create_dir_all(&task_shared, 0o700)?;
        let root = match parent {
            Some(parent) => Some(shared.layers().root_attrs(&parent.layers)?),
            None => None,
        };
        let attrs = root.unwrap_or_default();
        set_owner_and_mode(
            std::fs::File::open(&upper)?,
            (attrs.uid, attrs.gid),
            attrs.mode,
        )?;
        Ok(Self {
            upper,
            work: task_shared,
            root_attrs: root,
            stored: None,
        })
    }

    fn pack_options(&self, shared: &BuildState) -> PackOptions {
        PackOptions {
            clamp: shared.pack_settings.clamp,
            root: self.root_attrs,
        }
    }

    /// Stores the changes and the entries of `fill` as a layer and its blob, in one pass. Blocking.
    pub(crate) fn store_with(&mut self, shared: &BuildState, fill: &mut Fill<'_>) -> Result<()> {
        let stored = blob_and_layer(
            shared.store().content(),
            shared.layers(),
            &self.upper,
            shared.pack_settings.compression,
            &self.pack_options(shared),
            fill,
        )?;
        shared.blobs.insert(&stored.diff_id, stored.blob.clone());
        self.stored = Some(stored);
        Ok(())
    }

    /// Turns the changes into a layer. Returns `None` if there are none. Blocking.
    pub(crate) fn commit(&self, shared: &BuildState) -> Result<Option<Digest>> {
        shared.cancel.check()?;
        if let Some(stored) = &self.stored {
            return Ok(Some(stored.diff_id.clone()));
        }
        let options = self.pack_options(shared);
        let mut hasher = Hasher::sha256();
        let packed = layer(&self.upper, &mut hasher, &options)?;
        if packed.entries == 0 {
            return Ok(None);
        }
        let diff_id = hasher.finish();
        shared
            .layers()
            .adopt(&self.upper, &diff_id, &packed, options.clamp)?;
        Ok(Some(diff_id))
    }

    pub(crate) fn root_attrs(&self) -> Option<RootAttrs> {
        self.root_attrs
    }
}

/// The parent and the cache settings of a step.
#[derive(Debug)]
pub(crate) struct StepContext {
    /// The file system that the step modifies.
    pub(crate) parent: LayerChain,
    pub(crate) use_cache: bool,
    /// The instruction as shown in the progress output.
    pub(crate) text: String,
    /// Whether the layer is part of the final image, and so needs a blob.
    pub(crate) wants_blob: bool,
    /// `None` for a layer that is not a step of the plan.
    pub(crate) explainer: Option<Explainer>,
}

impl StepContext {
    /// The step's last attempt at the cache: a miss is explained.
    pub(crate) async fn look_up(
        &self,
        shared: &Arc<BuildState>,
        lookup: Lookup,
    ) -> Result<Option<StepResult>> {
        let cached = self.find_cached(shared, &lookup.keys).await?;
        self.observe(shared, lookup, cached.is_some()).await?;
        Ok(cached)
    }

    pub(crate) async fn observe(
        &self,
        shared: &Arc<BuildState>,
        lookup: Lookup,
        is_hit: bool,
    ) -> Result<()> {
        match &self.explainer {
            Some(explainer) => explainer.observe(shared, lookup, is_hit).await,
            None => Ok(()),
        }
    }

    /// Names the result of the step `from` in the reasons of a miss.
    pub(crate) fn origin(&self, from: usize) -> String {
        let explainer = self.explainer.as_ref();
        explainer.map_or_default(|explainer| explainer.origin(from))
    }

    /// Returns the first cached result for `keys`, and also records it under the keys that missed.
    pub(crate) async fn find_cached(
        &self,
        shared: &Arc<BuildState>,
        keys: &[Digest],
    ) -> Result<Option<StepResult>> {
        if !self.use_cache {
            return Ok(None);
        }
        for (index, key) in keys.iter().enumerate() {
            let record = match shared.store().cache_get(&shared.ingest, key) {
                Some(record) => record,
                None => match self.import_remote(shared, key).await? {
                    Some(record) => record,
                    None => continue,
                },
            };
            for other in &keys[..index] {
                let record = CacheRecord {
                    key: other.clone(),
                    ..record.clone()
                };
                shared.store().cache_put(&shared.ingest, record)?;
            }
            return Ok(Some(self.cached_result(shared, record, keys)));
        }
        Ok(None)
    }

    /// Imports a record from the `--cache-from` sources.
    async fn import_remote(
        &self,
        shared: &Arc<BuildState>,
        key: &Digest,
    ) -> Result<Option<CacheRecord>> {
        for remote in &shared.remote_caches {
            if let Some(record) = remote.fetch(&shared.ingest, key).await {
                shared.store().cache_put(&shared.ingest, record.clone())?;
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    fn cached_result(
        &self,
        shared: &BuildState,
        record: CacheRecord,
        keys: &[Digest],
    ) -> StepResult {
        if let (Some(layer), Some(blob)) = (&record.layer, &record.blob) {
            let blob = Descriptor::new(&blob.media_type, blob.digest.clone(), blob.size);
            shared.blobs.insert(layer, blob);
        }
        StepResult {
            chain: self.parent.with_layer(record.layer.as_ref()),
            layer: record.layer,
            created: record.created,
            keys: keys.to_vec(),
            cached: true,
        }
    }

    /// Waits until no other step is working on the same key.
    pub(crate) async fn lock(&self, shared: &BuildState, keys: &[Digest]) -> Option<Flight> {
        match keys.last() {
            Some(key) if self.use_cache => Some(shared.key_locks.lock(key).await),
            _ => None,
        }
    }

    /// Commits the changes and caches them under `keys`. Without keys, the layer is kept only for this build.
    pub(crate) async fn commit(
        &self,
        shared: &Arc<BuildState>,
        upper: UpperDir,
        keys: Vec<Digest>,
    ) -> Result<StepResult> {
        let (task_shared, text, parents) = (
            shared.clone(),
            self.text.clone(),
            vec![self.parent.identity()],
        );
        let record_keys = keys.clone();
        let (layer, created, root) = blocking(move || {
            let layer = upper.commit(&task_shared)?;
            let now = SystemClock.now();
            for key in record_keys {
                let mut record = CacheRecord::new(key, text.clone(), now);
                record.layer.clone_from(&layer);
                record.parents.clone_from(&parents);
                record.blob = upper.stored.as_ref().map(|stored| (&stored.blob).into());
                task_shared.store().cache_put(&task_shared.ingest, record)?;
            }
            Ok((layer, now, upper.root_attrs()))
        })
        .await
        .context(|| "commit the step's changes")?;
        if let (Some(layer), true) = (&layer, self.wants_blob) {
            shared
                .blobs
                .start_packing(&shared.ingest, layer, shared.pack_settings, root);
        }
        Ok(StepResult {
            chain: self.parent.with_layer(layer.as_ref()),
            layer,
            created,
            keys,
            cached: false,
        })
    }
}
