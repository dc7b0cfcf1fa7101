//! Downloads one blob from a registry into the content store.
//!
//! A separate thread writes and hashes the data while more arrives, and passes it to an optional reader
//! (`tail`), which sees one continuous stream across reconnects. Written data survives a broken connection or
//! a restart, and the download resumes from there. A blob with the wrong digest or size is discarded.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::mpsc;

use orc_base::{Error, Kind, Result};
use orc_notation::digest::Digest;

use crate::store::Ingest;
use crate::store::content::Content;
use crate::store::partial::Partial;
use crate::transfer::flight::Flight;
use crate::transfer::tail::Tail;
use orc_archive::pipe::blocking;
use orc_registry::client::retry::{Attempts, Failure};
use orc_registry::client::session::Session;
use orc_registry::oci::manifest::Descriptor;

/// How many chunks may wait to be written. The HTTP library produces chunks of up to 400 KiB.
const WRITE_QUEUE_CHUNKS: usize = 4;

/// A partial blob with its lock and ingest. They are dropped together, so that the next holder of the lock
/// never finds the file still open.
pub(crate) struct Download {
    partial: Partial,
    /// Feeds the concurrent reader, if there is one.
    tail: Option<Tail>,
    /// Whether the data came from more than one response. If such a blob is corrupt, the responses may have
    /// been inconsistent.
    resumed: bool,
    _ingest: Ingest,
    _lock: Arc<Flight>,
}

impl Download {
    /// Resumes or starts the download of `blob`. `lock` is the lock on that blob.
    pub(crate) async fn open(
        ingest: &Ingest,
        blob: &Descriptor,
        lock: &Arc<Flight>,
    ) -> Result<Self> {
        let (ingest, lock, blob) = (ingest.clone(), Arc::clone(lock), blob.clone());
        blocking(move || {
            let mut partial = ingest.store().content().partial(&blob.digest)?;
            if partial.offset() > blob.size {
                partial.restart()?;
            }
            Ok(Self {
                resumed: partial.offset() > 0,
                partial,
                tail: None,
                _ingest: ingest,
                _lock: lock,
            })
        })
        .await
    }

    /// Returns a reader that streams the blob from its start while it downloads.
    pub(crate) fn tail_reader(&mut self) -> Result<crate::transfer::tail::Follower> {
        let (tail, follower) =
            crate::transfer::tail::follow(self.partial.reader()?, self.partial.offset());
        self.tail = Some(tail);
        Ok(follower)
    }

    /// Whether the data came from more than one response.
    pub(crate) fn is_resumed(&self) -> bool {
        self.resumed
    }

    /// Verifies the digest and size and stores the blob. The reader sees EOF only if both are correct.
    pub(crate) async fn finish(self, size: u64) -> Result<()> {
        blocking(move || {
            let Self {
                partial,
                tail,
                _ingest,
                _lock: _flight,
                ..
            } = self;
            partial.finish(size)?;
            if let Some(tail) = tail {
                tail.finish();
            }
            Ok(())
        })
        .await
    }

    fn append(&mut self, bytes: Bytes) -> Result<()> {
        self.partial.append(&bytes)?;
        if let Some(tail) = &self.tail {
            tail.appended(bytes);
        }
        Ok(())
    }
}

/// Where a request starts in the blob.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StartAt {
    /// After the data already on disk.
    CurrentOffset,
    /// At offset 0, because the registry cannot resume. Data already on disk is skipped.
    Beginning,
}

/// Downloads the rest of `blob`, reconnecting as often as [`Limits`] allows. `on_progress` receives the
/// number of bytes downloaded so far.
///
/// [`Limits`]: orc_registry::client::config::Limits
pub(crate) async fn complete(
    session: &Session,
    blob: &Descriptor,
    mut download: Download,
    on_progress: &(dyn Fn(u64) + Send + Sync),
) -> Result<Download> {
    let limits = session.http().limits();
    let (mut tries, mut resumes, mut from) = (Attempts::default(), 0, StartAt::CurrentOffset);
    loop {
        let before = download.partial.offset();
        if before == blob.size {
            return Ok(download);
        }
        let (returned, streamed) = stream(session, blob, download, from, on_progress).await?;
        download = returned;
        let Err(failure) = streamed else {
            return Ok(download);
        };
        let gained = download.partial.offset().saturating_sub(before);
        download.resumed |= download.partial.offset() > 0;
        if gained >= limits.slow_bytes && resumes < limits.max_resumes {
            resumes += 1;
            tries.reset();
        }
        if failure.error.kind() == Kind::Conflict {
            from = StartAt::Beginning;
        }
        if let Err(error) = session.wait_or_fail_over(&mut tries, failure).await {
            keep_or_discard_partial(download, &error)?;
            return Err(error);
        }
    }
}

/// Keeps the partial blob for a later attempt, unless its data is invalid or the disk is full.
fn keep_or_discard_partial(download: Download, error: &Error) -> Result<()> {
    match error.kind() {
        Kind::Invalid | Kind::Exhausted => download.partial.discard(),
        _ => Ok(()),
    }
}

/// Downloads over one connection, until the end of the blob or an error.
async fn stream(
    session: &Session,
    blob: &Descriptor,
    download: Download,
    from: StartAt,
    on_progress: &(dyn Fn(u64) + Send + Sync),
) -> Result<(Download, Result<(), Failure>)> {
    let offset = download.partial.offset();
    let begin = match from {
        StartAt::CurrentOffset => offset,
        StartAt::Beginning => 0,
    };
    let mut source = match session.open_blob(blob, begin).await {
        Ok(source) => source,
        Err(failure) => return Ok((download, Err(failure))),
    };
    let (chunks, queue) = mpsc::channel(WRITE_QUEUE_CHUNKS);
    let writer = tokio::task::spawn_blocking(move || write(download, queue));
    let read = async {
        let mut position = source.start;
        while let Some(chunk) = source.next().await? {
            // A registry that cannot resume also sends the data that is already on disk.
            let known = offset.saturating_sub(position).min(chunk.len() as u64);
            position += chunk.len() as u64;
            if position > blob.size {
                return Err(Failure::permanent(Error::invalid(format!(
                    "blob {} exceeds its declared size of {} bytes",
                    blob.digest, blob.size
                ))));
            }
            on_progress(position.max(offset));
            if chunks.send(chunk.slice(known as usize..)).await.is_err() {
                // The writer failed and reports the error itself.
                return Ok(());
            }
        }
        match position == blob.size {
            true => Ok(()),
            false => Err(Failure::transient(Error::unavailable(format!(
                "{} closed the download of blob {} after {position} of {} bytes",
                session.display_name(),
                blob.digest,
                blob.size
            )))),
        }
    }
    .await;
    drop(chunks);
    let (download, written) = writer
        .await
        .map_err(|error| Error::internal(format!("transfer thread failed: {error}")))?;
    Ok((download, written.map_err(Failure::permanent).and(read)))
}

fn write(mut download: Download, mut queue: mpsc::Receiver<Bytes>) -> (Download, Result<()>) {
    while let Some(chunk) = queue.blocking_recv() {
        if let Err(error) = download.append(chunk) {
            return (download, Err(error));
        }
    }
    (download, Ok(()))
}

/// Checks that a stored blob has the declared size.
pub(crate) fn check_size(content: &Content, blob: &Descriptor) -> Result<()> {
    let size = content.size(&blob.digest)?;
    if size == blob.size {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "size mismatch for blob {}: got {size} bytes, expected {}",
        blob.digest, blob.size
    )))
}

/// Whether a stored blob still matches its digest, which disk corruption can break.
pub(crate) async fn is_intact(content: &Content, digest: &Digest) -> Result<bool> {
    let (content, digest) = (content.clone(), digest.clone());
    blocking(move || content.is_sound(&digest)).await
}
