//! Blob uploads in progress. Each has a random ID, is written and hashed on a blocking thread, and expires
//! when abandoned.
//!
//! Data received before a connection breaks is kept, so the client can resume. A blob becomes visible only if
//! its digest matches the one in the final request.

use std::collections::HashMap;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::StatusCode;
use hyper::body::Incoming as Received;
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, MutexGuard as AsyncGuard, mpsc};
use tokio::time::{Instant, timeout};

use orc_base::{Error, id};
use orc_notation::digest::Digest;

use crate::serve::error::RegistryError;
use crate::store::content::Content;
use crate::store::partial::Incoming;

const MAX_UPLOADS: usize = 64;
const MAX_BLOB_BYTES: u64 = 64 << 30;
/// How long an upload is kept after its last request.
const UPLOAD_TTL: Duration = Duration::from_secs(15 * 60);
/// How long a client may stall in the middle of a body.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// How many chunks may wait to be written to disk.
const WRITE_QUEUE_CHUNKS: usize = 16;

pub(super) struct Uploads {
    content: Content,
    open: Mutex<HashMap<String, Arc<Upload>>>,
}

pub(super) struct Upload {
    repository: String,
    last_active: Mutex<Instant>,
    /// `None` once the upload has ended.
    file: AsyncMutex<Option<Incoming>>,
}

impl Uploads {
    pub(super) fn new(content: Content) -> Self {
        Self {
            content,
            open: Mutex::default(),
        }
    }

    /// Starts an upload and returns its ID.
    pub(super) fn begin(&self, repository: &str, now: Instant) -> Result<String, RegistryError> {
        let mut open = self.open.lock();
        if open.len() >= MAX_UPLOADS {
            return Err(RegistryError::new(
                StatusCode::TOO_MANY_REQUESTS,
                "TOOMANYREQUESTS",
                format!("too many concurrent uploads (limit {MAX_UPLOADS}): try again later"),
            )
            .with_header("retry-after", "5"));
        }
        let id = id::hex(&id::random_bytes::<16>());
        let upload = Upload {
            repository: repository.to_owned(),
            last_active: Mutex::new(now),
            file: AsyncMutex::new(Some(self.content.incoming()?)),
        };
        open.insert(id.clone(), Arc::new(upload));
        Ok(id)
    }

    /// Finds an upload by ID within its repository, and refreshes its expiry.
    pub(super) fn find(
        &self,
        repository: &str,
        id: &str,
        now: Instant,
    ) -> Result<Arc<Upload>, RegistryError> {
        let found = self.open.lock().get(id).cloned();
        let upload = found
            .filter(|upload| upload.repository == repository)
            .ok_or_else(RegistryError::upload_unknown)?;
        *upload.last_active.lock() = now;
        Ok(upload)
    }

    /// Discards an upload and its data.
    pub(super) fn cancel(&self, id: &str) {
        self.open.lock().remove(id);
    }

    /// Verifies the received data against `digest` and stores it as a blob.
    pub(super) async fn finish(
        &self,
        id: &str,
        upload: &Upload,
        digest: &Digest,
    ) -> Result<(), RegistryError> {
        let incoming = upload.take()?.0;
        self.cancel(id);
        let found = incoming.digest();
        if found != *digest {
            return Err(RegistryError::digest_invalid(format!(
                "digest mismatch: got {found}, expected {digest}"
            )));
        }
        self.content.keep(incoming)?;
        Ok(())
    }

    /// Discards abandoned uploads.
    pub(super) fn expire(&self, now: Instant) {
        self.open.lock().retain(|_, upload| {
            let busy = upload.file.try_lock().is_err();
            busy || now.duration_since(*upload.last_active.lock()) < UPLOAD_TTL
        });
    }
}

impl Upload {
    /// The number of bytes received so far.
    pub(super) async fn size(&self) -> Result<u64, RegistryError> {
        let file = self.file.lock().await;
        let incoming = file.as_ref().ok_or_else(RegistryError::upload_unknown)?;
        Ok(incoming.size())
    }

    /// Appends a request body. `start` is the offset that the client claims. Returns the new size.
    pub(super) async fn append(
        &self,
        body: Received,
        start: Option<u64>,
    ) -> Result<u64, RegistryError> {
        let (incoming, mut file) = self.take()?;
        let size = incoming.size();
        if start.is_some_and(|start| start != size) {
            *file = Some(incoming);
            return Err(RegistryError::new(
                StatusCode::RANGE_NOT_SATISFIABLE,
                "BLOB_UPLOAD_INVALID",
                format!("the chunk must start at the current upload offset, {size}"),
            )
            .with_header("range", range_header(size)));
        }
        let (chunks, queue) = mpsc::channel(WRITE_QUEUE_CHUNKS);
        let writer = tokio::task::spawn_blocking(move || write(incoming, queue));
        let received = receive(body, size, chunks).await;
        let (incoming, written) = writer
            .await
            .map_err(|error| Error::internal(format!("upload writer task failed: {error}")))?;
        let size = incoming.size();
        // A chunk may be partly written, so the upload cannot be resumed.
        written.map_err(|error| Error::from(error).within("write the upload"))?;
        *file = Some(incoming);
        *self.last_active.lock() = Instant::now();
        received.map(|()| size)
    }

    /// Takes exclusive ownership of the file. Fails if another request is using it.
    fn take(&self) -> Result<(Incoming, AsyncGuard<'_, Option<Incoming>>), RegistryError> {
        let mut file = self.file.try_lock().map_err(|_| {
            RegistryError::upload_invalid("another request is writing to this upload")
        })?;
        let incoming = file.take().ok_or_else(RegistryError::upload_unknown)?;
        Ok((incoming, file))
    }
}

/// The `Range` header for an upload of `size` bytes.
pub(super) fn range_header(size: u64) -> String {
    format!("0-{}", size.saturating_sub(1))
}

async fn receive(
    mut body: Received,
    mut size: u64,
    chunks: mpsc::Sender<Bytes>,
) -> Result<(), RegistryError> {
    loop {
        let frame = match timeout(READ_TIMEOUT, body.frame()).await {
            Ok(None) => return Ok(()),
            Ok(Some(Ok(frame))) => frame,
            Ok(Some(Err(_))) => {
                return Err(RegistryError::upload_invalid(
                    "the request body is truncated",
                ));
            }
            Err(_) => {
                return Err(RegistryError::new(
                    StatusCode::REQUEST_TIMEOUT,
                    "BLOB_UPLOAD_INVALID",
                    format!("no data received for {}s", READ_TIMEOUT.as_secs()),
                ));
            }
        };
        let Ok(chunk) = frame.into_data() else {
            continue;
        };
        size += chunk.len() as u64;
        if size > MAX_BLOB_BYTES {
            return Err(RegistryError::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                "SIZE_INVALID",
                format!("blob exceeds the limit of {MAX_BLOB_BYTES} bytes"),
            ));
        }
        if chunks.send(chunk).await.is_err() {
            // The writer failed and reports the error itself.
            return Ok(());
        }
    }
}

fn write(
    mut incoming: Incoming,
    mut queue: mpsc::Receiver<Bytes>,
) -> (Incoming, std::io::Result<()>) {
    while let Some(chunk) = queue.blocking_recv() {
        if let Err(error) = incoming.write_all(&chunk) {
            return (incoming, Err(error));
        }
    }
    (incoming, Ok(()))
}
