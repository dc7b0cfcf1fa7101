//! Unpacks layers on blocking threads.
//!
//! Concurrent requests for the same layer share the work. Dropping the future cancels it, and any other
//! waiter then starts again.

use std::io::{BufRead, BufReader};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::task::JoinHandle;

use orc_base::{Context, Error, Result};
use orc_notation::digest::Digest;

use crate::store::Ingest;
use crate::store::layers::StagedLayer;
use crate::transfer::flight::Flight;
use orc_archive::stream::StreamMonitor;

const BUFFER_BYTES: usize = 256 << 10;

/// A layer to unpack, with the lock on it.
pub(crate) struct UnpackJob {
    /// Protects the layer from garbage collection.
    pub(crate) ingest: Ingest,
    /// The source blob, for error messages.
    pub(crate) blob: Digest,
    /// The digest that its uncompressed stream must have.
    pub(crate) diff_id: Digest,
    /// From [`crate::store::layers::Layers::lock`]. Held until the job ends, successfully or not.
    pub(crate) lock: Arc<Flight>,
}

/// A layer being unpacked on a blocking thread. Dropping it cancels the work.
pub(crate) struct Unpacking {
    task: JoinHandle<Result<StagedLayer>>,
    _cancel: CancelOnDrop,
}

impl Unpacking {
    /// Starts unpacking `source`. `progress` is called on the unpacking thread with the number of compressed
    /// bytes read.
    pub(crate) fn start(
        job: UnpackJob,
        source: impl BufRead + Send + 'static,
        mut progress: impl FnMut(u64) + Send + 'static,
    ) -> Self {
        let watch = Arc::new(StreamMonitor::default());
        let cancel = CancelOnDrop(watch.clone());
        let task = tokio::task::spawn_blocking(move || {
            let UnpackJob {
                ingest,
                blob,
                diff_id,
                lock: _flight,
            } = job;
            let layers = ingest.store().layers();
            let staged = layers.unpack_staged(&diff_id, source, &watch, &mut progress);
            staged.context(|| format!("unpack layer {}", blob.short()))
        });
        Self {
            task,
            _cancel: cancel,
        }
    }

    /// Waits for the result. Must not be called again once it has returned.
    pub(crate) async fn wait(&mut self) -> Result<StagedLayer> {
        (&mut self.task)
            .await
            .map_err(|error| Error::internal(format!("unpack task failed: {error}")))?
    }
}

/// Unpacks `blob` from the content store as the layer `diff_id`, unless that layer exists. `progress` is
/// called on another thread with the number of compressed bytes read.
pub async fn unpack_blob(
    ingest: &Ingest,
    blob: &Digest,
    diff_id: &Digest,
    progress: impl FnMut(u64) + Send + 'static,
) -> Result<()> {
    let store = ingest.store();
    let flight = Arc::new(store.layers().lock(diff_id).await);
    if store.layers().contains(diff_id) {
        return Ok(());
    }
    let job = UnpackJob {
        ingest: ingest.clone(),
        blob: blob.clone(),
        diff_id: diff_id.clone(),
        lock: Arc::clone(&flight),
    };
    let file = store.content().open_blob(blob)?;
    let source = BufReader::with_capacity(BUFFER_BYTES, file);
    let staged = Unpacking::start(job, source, progress).wait().await?;
    store.layers().publish(staged)
}

struct CancelOnDrop(Arc<StreamMonitor>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancelled.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use orc_base::fs::Durability;

    use super::*;
    use crate::store::Store;
    use orc_hostile::builder::{gzip, tar_builder};

    #[tokio::test]
    async fn concurrent_unpacks_share_one_layer() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), Durability::Process).unwrap();
        let bytes = tar_builder().file("f", b"hello").finish();
        let packed = gzip(&bytes);
        let (blob, diff_id) = (Digest::of(&packed), Digest::of(&bytes));
        let ingest = store.begin_ingest();
        let run = || unpack_blob(&ingest, &blob, &diff_id, |_| ());
        assert!(run().await.is_err(), "no such blob");
        store.content().write_whole(&blob, &packed).unwrap();
        let (first, second) = tokio::join!(run(), run());
        first.unwrap();
        second.unwrap();
        assert!(store.layers().contains(&diff_id));
    }
}
