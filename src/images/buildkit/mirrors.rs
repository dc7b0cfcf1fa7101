//! The daemon's end of the transfers of build contexts from orc's own client.
//!
//! In a session, the build asks for the paths that its steps read, and the client answers with an update of the
//! mirror.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use futures_util::{StreamExt, TryStreamExt, stream};
use orc_archive::limits::Limits;
use orc_archive::linux::files::{self, ExtractOptions};
use orc_archive::linux::mirror::Mirror;
use orc_archive::linux::unpack::Unpacker;
use orc_archive::pipe::{self, PipeReader, blocking};
use orc_base::{Error, Id, Name, Result};
use orc_docker_api::storage::{MirrorUpdate, SessionEvent, TransferRequest};
use orc_host::image::Credentials;
use orc_host::image::build_session::{
    BuildResult, BuildSession, Directory, FileFilter, TransferProgress,
};
use orc_host::progress::Silent;
use orc_host::stream::{Bytes, Stream};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio_util::io::StreamReader;

/// How often a build asks for a directory whose entries vanish or change between listing and sending.
const MAX_ROUNDS: usize = 3;

/// The sessions and mirrors that clients have open.
#[derive(Default)]
pub struct Mirrors {
    mirrors: Arc<Registry<OpenMirror>>,
    sessions: Registry<UploadSession>,
}

/// Random names for values, which last as long as those have an owner.
struct Registry<T>(Mutex<BTreeMap<Name, Weak<T>>>);

impl<T> Default for Registry<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> Registry<T> {
    fn insert(&self, value: &Arc<T>) -> Result<Name> {
        let name: Name = Id::random().as_str().parse()?;
        let mut all = self.0.lock();
        all.retain(|_, value| value.strong_count() > 0);
        all.insert(name.clone(), Arc::downgrade(value));
        Ok(name)
    }

    fn get(&self, kind: &str, name: &Name) -> Result<Arc<T>> {
        let value = self.0.lock().get(name).and_then(Weak::upgrade);
        value.ok_or_else(|| Error::not_found(format!("{kind} {name} is not open")))
    }
}

/// Whether all announced entries arrived.
type Outcome = Result<bool>;

/// A mirror that awaits one update.
struct OpenMirror {
    /// `None` once the update has begun.
    pending: Mutex<Option<(Mirror, oneshot::Sender<Outcome>)>>,
    received_bytes: AtomicU64,
    directory: Directory,
}

impl OpenMirror {
    /// Also returns the versions of its entries, and the outcome of the update.
    async fn open(
        directory: Directory,
    ) -> Result<(Arc<Self>, Vec<u64>, oneshot::Receiver<Outcome>)> {
        blocking(move || {
            let mirror = Mirror::open((*directory).as_ref())?;
            let versions = BTreeSet::from_iter(mirror.versions().values().copied());
            let (sender, outcome) = oneshot::channel();
            let open = Self {
                pending: Mutex::new(Some((mirror, sender))),
                received_bytes: AtomicU64::new(0),
                directory,
            };
            Ok((Arc::new(open), Vec::from_iter(versions), outcome))
        })
        .await
    }
}

impl Mirrors {
    /// The session lasts until the stream is dropped.
    pub fn open_session(&self) -> Result<Stream<SessionEvent>> {
        let (requests, queue) = mpsc::channel(1);
        let mirrors = self.mirrors.clone();
        let session = Arc::new(UploadSession { mirrors, requests });
        let opened = SessionEvent::Opened(self.sessions.insert(&session)?);
        let transfers = stream::unfold((queue, session), |(mut queue, session)| async move {
            let request = SessionEvent::Transfer(queue.recv().await?);
            Some((request, (queue, session)))
        });
        Ok(Box::pin(stream::iter([opened]).chain(transfers).map(Ok)))
    }

    pub fn session(&self, name: &Name) -> Result<Arc<dyn BuildSession>> {
        Ok(self.sessions.get("build session", name)?)
    }

    pub async fn update(
        &self,
        name: &Name,
        update: MirrorUpdate,
        tar: Stream<Bytes>,
    ) -> Result<()> {
        let open = self.mirrors.get("mirror", name)?;
        let (mirror, outcome) = open
            .pending
            .lock()
            .take()
            .ok_or_else(|| Error::conflict(format!("mirror {name} was already updated")))?;
        let directory = open.directory.clone();
        let tar = tar.inspect_ok(move |chunk| {
            open.received_bytes
                .fetch_add(chunk.len() as u64, Ordering::Relaxed);
        });
        let tar = StreamReader::new(tar.map_err(std::io::Error::other));
        let applied = pipe::feed(tar, &Silent, move |tar, _| {
            // No other build may get the directory before this thread ends, even if the client disconnects.
            let _reserved = directory;
            apply(mirror, update, tar)
        });
        let applied = applied.await;
        // The build may have been cancelled.
        let _ = outcome.send(applied.clone());
        applied.map(drop)
    }
}

fn apply(mirror: Mirror, update: MirrorUpdate, tar: PipeReader) -> Outcome {
    let MirrorUpdate { stale, added } = update;
    let announced = added
        .into_iter()
        .map(|(path, version)| (path.into_bytes(), version));
    let mut update = mirror.update(|version| stale.contains(&version), announced.collect())?;
    let limits = Limits::default();
    let tree = Unpacker::for_files(update.root()?, ExtractOptions::default(), limits);
    files::extract_and_report(tree, &limits, tar, false, &mut |entry| update.record(entry))?;
    let is_complete = update.is_complete();
    update.finish().map(|()| is_complete)
}

/// Has only directories: the client puts everything else in the build spec.
struct UploadSession {
    mirrors: Arc<Registry<OpenMirror>>,
    requests: mpsc::Sender<TransferRequest>,
}

#[async_trait]
impl BuildSession for UploadSession {
    async fn directory_key(&self, name: &str) -> Option<String> {
        Some(name.to_owned())
    }

    /// The client applies the ignore rules by itself.
    async fn copy_directory(
        &self,
        name: &str,
        filter: &FileFilter,
        destination: Directory,
        progress: &TransferProgress<'_>,
    ) -> Result<()> {
        let disconnected = || Error::unavailable("the client disconnected");
        let mut total_bytes = 0;
        for _ in 0..MAX_ROUNDS {
            let (open, versions, outcome) = OpenMirror::open(destination.clone()).await?;
            let request = TransferRequest {
                directory: name.to_owned(),
                paths: filter.paths.clone(),
                mirror: self.mirrors.insert(&open)?,
                versions,
            };
            self.requests
                .send(request)
                .await
                .map_err(|_| disconnected())?;
            let is_complete = tokio::select! {
                outcome = outcome => outcome.map_err(|_| disconnected())??,
                () = self.requests.closed() => return Err(disconnected()),
            };
            total_bytes += open.received_bytes.load(Ordering::Relaxed);
            progress(total_bytes);
            if is_complete {
                break;
            }
        }
        // What is still missing after the last round is too short-lived to send, like a temporary file.
        Ok(())
    }

    async fn secret(&self, _: &str) -> Result<Option<Vec<u8>>> {
        Ok(None)
    }

    async fn ssh_agent(&self, _: &str, _: &Path) -> Result<Option<PathBuf>> {
        Ok(None)
    }

    async fn credentials(&self, _: &str) -> Option<Credentials> {
        None
    }

    fn deliver(&self, _: BuildResult) {}
}
