//! Downloads and unpacks one layer in a single pass.
//!
//! ```text
//! socket ─► write and hash the blob ─► decompress ─┬► hash the diff ID
//!                                                  └► unpack the layer
//! ```
//!
//! The blob is kept alongside the layer so that it can be saved and pushed under its original digest. The
//! layer becomes visible only after the blob's digest and size and the diff ID are verified. An interrupted
//! download is replayed from disk while the rest arrives. Concurrent pulls of a layer share one pass: the
//! second waits, and resumes if the first fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Semaphore;

use orc_base::{Error, Kind, Result};
use orc_notation::digest::Digest;

use crate::store::Ingest;
use crate::store::layers::StagedLayer;
use crate::transfer::download::{self, Download};
use crate::transfer::flight::Flight;
use crate::transfer::relay::LayerProgress;
use crate::transfer::writeback::Writeback;
use crate::unpack::unpacker::{self, UnpackJob, Unpacking};
use orc_archive::pipe::blocking;
use orc_host::progress::{DOWNLOADING, EXTRACTING};
use orc_registry::client::session::Session;
use orc_registry::oci::manifest::Descriptor;

/// The pull of one layer.
pub struct LayerPull {
    /// The repository to download from.
    pub session: Arc<Session>,
    /// Protects the layer from garbage collection.
    pub ingest: Ingest,
    /// The compressed blob.
    pub blob: Descriptor,
    /// The digest of the uncompressed archive.
    pub diff_id: Digest,
    /// Receives progress.
    pub progress: Arc<LayerProgress>,
    /// Receives the number of bytes unpacked.
    pub writeback: Arc<Writeback>,
}

/// The failure of one download pass.
struct AttemptError {
    error: Error,
    /// Whether restarting from the first byte may succeed.
    retry_from_start: bool,
}

impl From<Error> for AttemptError {
    fn from(error: Error) -> Self {
        Self {
            error,
            retry_from_start: false,
        }
    }
}

impl LayerPull {
    /// Pulls the layer once a permit is available.
    pub async fn run(self, permits: &Semaphore) -> Result<()> {
        if self.is_present() {
            self.progress.report_status("Already exists");
            return Ok(());
        }
        self.progress.report_status("Waiting");
        let _permit = permits.acquire().await;
        let content = self.ingest.store().content();
        let lock = Arc::new(content.lock(&self.blob.digest).await);
        if !content.contains(&self.blob.digest) || !self.unpack_stored().await? {
            self.fetch(&lock).await?;
        }
        self.progress.report_status("Pull complete");
        Ok(())
    }

    /// Whether the store has both the blob and the unpacked layer.
    pub fn is_present(&self) -> bool {
        let store = self.ingest.store();
        store.layers().contains(&self.diff_id) && store.content().contains(&self.blob.digest)
    }

    /// Unpacks the blob that is already stored. Returns `false` if it was corrupt and has been removed.
    async fn unpack_stored(&self) -> Result<bool> {
        let content = self.ingest.store().content();
        download::check_size(content, &self.blob)?;
        let progress = self.extraction_progress(Arc::new(AtomicBool::new(true)));
        let blob = &self.blob.digest;
        let unpacked = unpacker::unpack_blob(&self.ingest, blob, &self.diff_id, progress).await;
        let Err(error) = unpacked else {
            return Ok(true);
        };
        if !is_data_error(&error) || download::is_intact(content, blob).await? {
            return Err(error);
        }
        tracing::warn!(%blob, "blob is corrupt on disk; downloading it again");
        content.remove(blob)?;
        Ok(false)
    }

    /// Downloads the layer. Data from several responses, possibly from before a restart, may be inconsistent;
    /// the whole blob is then downloaded once more. If a mirror sends bad data, the next one is tried.
    async fn fetch(&self, lock: &Arc<Flight>) -> Result<()> {
        let mut restarted = false;
        loop {
            let endpoint = self.session.endpoint_index();
            let Err(failure) = self.attempt(lock).await else {
                return Ok(());
            };
            if failure.retry_from_start && !restarted {
                tracing::debug!(blob = %self.blob.digest, error = %failure.error, "restarting the download");
                restarted = true;
                continue;
            }
            self.session
                .skip_corrupt_mirror(endpoint, failure.error)
                .await?;
        }
    }

    async fn attempt(&self, lock: &Arc<Flight>) -> Result<(), AttemptError> {
        let layers = self.ingest.store().layers();
        let unpack_lock = Arc::new(layers.lock(&self.diff_id).await);
        let mut partial = Download::open(&self.ingest, &self.blob, lock).await?;
        if layers.contains(&self.diff_id) {
            let partial = self.download(partial).await?;
            return self.finish(partial).await;
        }
        let follower = partial.tail_reader()?;
        let work = UnpackJob {
            ingest: self.ingest.clone(),
            blob: self.blob.digest.clone(),
            diff_id: self.diff_id.clone(),
            lock: Arc::clone(&unpack_lock),
        };
        let downloaded = Arc::new(AtomicBool::new(false));
        let progress = self.extraction_progress(Arc::clone(&downloaded));
        let mut unpacking = Unpacking::start(work, follower, progress);
        let (partial, unpacked) = self
            .download_while_unpacking(partial, &mut unpacking)
            .await?;
        self.finish(partial).await?;
        downloaded.store(true, Ordering::Relaxed);
        let staged = match unpacked {
            Some(unpacked) => unpacked,
            None => unpacking.wait().await,
        }?;
        let layers = layers.clone();
        blocking(move || layers.publish(staged)).await?;
        Ok(())
    }

    /// Downloads while the layer is unpacked. An invalid-archive error is deferred until the download ends,
    /// because a digest mismatch would explain it better. Any other error aborts the download.
    async fn download_while_unpacking(
        &self,
        partial: Download,
        unpacking: &mut Unpacking,
    ) -> Result<(Download, Option<Result<StagedLayer>>)> {
        let download = self.download(partial);
        tokio::pin!(download);
        let mut unpacked = None;
        loop {
            tokio::select! {
                partial = &mut download => return Ok((partial?, unpacked)),
                result = unpacking.wait(), if unpacked.is_none() => match result {
                    Err(error) if !is_data_error(&error) => return Err(error),
                    result => unpacked = Some(result),
                },
            }
        }
    }

    async fn download(&self, partial: Download) -> Result<Download> {
        let total = self.blob.size;
        let on_progress = |current| self.progress.report_bytes(DOWNLOADING, current, total);
        let partial = download::complete(&self.session, &self.blob, partial, &on_progress).await;
        partial.map_err(|error| match error.kind() {
            Kind::NotFound if is_foreign(&self.blob) => Error::unsupported(format!(
                "non-distributable layer (media type {}) not found on the registry; orc does not download foreign layers from other URLs",
                self.blob.media_type
            )),
            _ => error,
        })
    }

    async fn finish(&self, partial: Download) -> Result<(), AttemptError> {
        self.progress.report_status("Verifying Checksum");
        let resumed = partial.is_resumed();
        let finished = partial.finish(self.blob.size).await;
        finished.map_err(|error| AttemptError {
            retry_from_start: resumed && error.kind() == Kind::Invalid,
            error,
        })
    }

    /// Returns a callback that reports extraction progress once `enabled` is set, so that it does not overlap
    /// download progress.
    fn extraction_progress(&self, enabled: Arc<AtomicBool>) -> impl FnMut(u64) + Send + 'static {
        let (line, total) = (Arc::clone(&self.progress), self.blob.size);
        let (writeback, mut before) = (Arc::clone(&self.writeback), 0);
        move |current| {
            writeback.unpacked(current - std::mem::replace(&mut before, current));
            if enabled.load(Ordering::Relaxed) {
                line.report_bytes(EXTRACTING, current, total);
            }
        }
    }
}

/// Whether this is a foreign layer, hosted on its vendor's own server. Its URL comes from the untrusted
/// manifest, so orc never requests it.
fn is_foreign(blob: &Descriptor) -> bool {
    let media_type = &blob.media_type;
    media_type.contains(".foreign.") || media_type.contains(".nondistributable.")
}

/// Whether the error is caused by the data, not by this host.
fn is_data_error(error: &Error) -> bool {
    matches!(error.kind(), Kind::Invalid | Kind::Unsupported)
}
