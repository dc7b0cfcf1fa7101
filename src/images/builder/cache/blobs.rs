//! Tracks the compressed blob of each layer. New layers are packed in the background while the build
//! continues.

use std::collections::HashMap;

use parking_lot::Mutex;
use tokio::task::JoinHandle;

use orc_archive::compression::Compression;
use orc_base::{Context, Error, Result, Time};
use orc_image::pack::blob;
use orc_image::pack::layer::{PackOptions, RootAttrs};
use orc_image::store::Ingest;
use orc_notation::digest::Digest;
use orc_registry::oci::manifest::Descriptor;

/// The blobs of one build's layers, by diff id.
#[derive(Debug, Default)]
pub(crate) struct Blobs(Mutex<HashMap<Digest, State>>);

#[derive(Debug)]
enum State {
    Ready(Descriptor),
    Packing(JoinHandle<Result<Descriptor>>),
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct PackSettings {
    pub(crate) compression: Compression,
    /// Later timestamps are clamped to this one (`SOURCE_DATE_EPOCH`).
    pub(crate) clamp: Option<Time>,
}

impl Blobs {
    pub(crate) fn insert(&self, diff_id: &Digest, blob: Descriptor) {
        self.states().insert(diff_id.clone(), State::Ready(blob));
    }

    /// Whether the blob is ready or being packed.
    pub(crate) fn contains(&self, diff_id: &Digest) -> bool {
        self.states().contains_key(diff_id)
    }

    /// Starts packing a layer unless it is already tracked. `root` holds the attributes of the root directory
    /// in the layers below it.
    pub(crate) fn start_packing(
        &self,
        ingest: &Ingest,
        diff_id: &Digest,
        settings: PackSettings,
        root: Option<RootAttrs>,
    ) {
        let mut states = self.states();
        if states.contains_key(diff_id) {
            return;
        }
        let (ingest, id) = (ingest.clone(), diff_id.clone());
        let task = tokio::task::spawn_blocking(move || pack(&ingest, &id, settings, root));
        states.insert(diff_id.clone(), State::Packing(task));
    }

    /// Waits for the blob of a layer. Returns `None` if packing was never started.
    pub(crate) async fn wait(&self, diff_id: &Digest) -> Result<Option<Descriptor>> {
        let state = self.states().remove(diff_id);
        let blob = match state {
            None => return Ok(None),
            Some(State::Ready(blob)) => blob,
            Some(State::Packing(task)) => task.await.map_err(|error| {
                Error::internal(format!("layer export thread failed: {error}"))
            })??,
        };
        self.insert(diff_id, blob.clone());
        Ok(Some(blob))
    }

    fn states(&self) -> parking_lot::MutexGuard<'_, HashMap<Digest, State>> {
        self.0.lock()
    }
}

fn pack(
    ingest: &Ingest,
    diff_id: &Digest,
    settings: PackSettings,
    root: Option<RootAttrs>,
) -> Result<Descriptor> {
    let store = ingest.store();
    let options = PackOptions {
        clamp: settings.clamp,
        root,
    };
    let directory = store.layers().tree(diff_id)?;
    let packed = blob::blob(store.content(), &directory, settings.compression, &options)
        .context(|| format!("export layer {}", diff_id.short()))?;
    match packed.diff_id == *diff_id {
        true => Ok(packed.blob),
        false => Err(Error::internal(format!(
            "layer {} has changed since it was created: run `orc system check` for details",
            diff_id.short()
        ))),
    }
}
