//! The daemon's side of [`Storage`]: Compose history and locks, and staging directories.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::{StreamExt, TryStreamExt, stream};
use orc_archive::linux::files::{self, ExtractOptions};
use orc_base::dirs::Dirs;
use orc_base::format::Format;
use orc_base::fs::{self, Durability};
use orc_base::{Context, Error, Id, Name, Result};
use orc_buildkit::Mirrors;
use orc_compose::state::labels::PROJECT;
use orc_docker_api::storage::{
    Blobs, MAX_HISTORY_BYTES, MirrorUpdate, SessionEvent, StagingDirectory, Storage,
};
use orc_engine::Engine;
use orc_host::Containers as _;
use orc_host::container::ContainerFilter;
use orc_host::image::build_session::BuildSession;
use orc_host::storage::in_use::References;
use orc_host::stream::{Bytes, Stream, lease};
use orc_linux::root::Root;
use serde_json::Value;
use tokio_util::io::StreamReader;

use orc_archive::pipe::{blocking, tar_stream};

const HISTORY: Format = Format {
    name: "Compose history",
    version: 1,
};
const HANDOVER: Format = Format {
    name: "Compose handover",
    version: 1,
};
/// How long a lock waits for operations that a dead client started, so that a stuck operation cannot block
/// the project.
const IN_FLIGHT_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct DiskStorage {
    engine: Arc<Engine>,
    history: PathBuf,
    handovers: PathBuf,
    staging: PathBuf,
    mirrors: Mirrors,
}

impl DiskStorage {
    /// Removes the staging directories that a crashed daemon left.
    pub(crate) fn open(dirs: &Dirs, engine: Arc<Engine>) -> Self {
        let staging = dirs.data().join("staging");
        remove(&staging);
        Self {
            history: dirs.data().join("compose/history"),
            handovers: dirs.data().join("compose/handover"),
            staging,
            engine,
            mirrors: Mirrors::default(),
        }
    }

    /// Adds the objects used by projects that have a container or are being handed over. A history survives
    /// `down`, but then holds no references.
    pub(crate) async fn add_references(&self, references: &mut References) -> Result<()> {
        let mut projects: BTreeSet<Name> = BTreeSet::new();
        for container in self
            .engine
            .list_containers(&ContainerFilter::everything())
            .await?
        {
            projects.extend(
                container
                    .spec
                    .labels
                    .get(PROJECT)
                    .and_then(|name| name.parse::<Name>().ok()),
            );
        }
        for file in fs::list(&self.handovers)? {
            projects.extend(
                file.file_stem()
                    .and_then(|name| name.to_str()?.parse::<Name>().ok()),
            );
        }
        for project in &projects {
            references.add_history(&self.history(project).await?);
            references.add_handover(&self.handover(project).await?);
        }
        Ok(())
    }

    pub(crate) fn history_directory(&self) -> PathBuf {
        self.history.clone()
    }

    fn history_file(&self, project: &Name) -> PathBuf {
        self.history.join(format!("{project}.json"))
    }
}

#[async_trait]
impl Storage for DiskStorage {
    async fn history(&self, project: &Name) -> Result<Value> {
        let file = self.history_file(project);
        let read = blocking(move || HISTORY.read::<Value>(&file, MAX_HISTORY_BYTES as u64));
        Ok(without_version(read.await?.unwrap_or_default()))
    }

    async fn set_history(&self, project: &Name, history: Value) -> Result<()> {
        let file = self.history_file(project);
        fs::create_dir_all(&self.history, 0o700)?;
        blocking(move || {
            HISTORY.check_file(&file, MAX_HISTORY_BYTES as u64)?;
            match without_version(history) {
                Value::Null => fs::remove_file(&file),
                Value::Object(history) => HISTORY.write(&file, &history, Durability::Process),
                _ => Err(Error::invalid("history must be a JSON object or null")),
            }
        })
        .await
    }

    async fn lock_project(&self, project: &Name) -> Result<Stream<bool>> {
        let lock = self.engine.project_lock(project.as_str());
        let busy = lock.try_lock().is_err().then_some(Ok(false));
        let (engine, project) = (Arc::clone(&self.engine), project.clone());
        let held = stream::once(async move {
            let guard = lock.lock_owned().await;
            let finished = engine.wait_for_project(project.as_str());
            let _ = tokio::time::timeout(IN_FLIGHT_TIMEOUT, finished).await;
            lease(true, guard)
        });
        Ok(Box::pin(stream::iter(busy).chain(held.flatten())))
    }

    async fn handover(&self, project: &Name) -> Result<Value> {
        let file = self.handovers.join(format!("{project}.json"));
        let read = blocking(move || HANDOVER.read::<Value>(&file, MAX_HISTORY_BYTES as u64));
        Ok(without_version(read.await?.unwrap_or_default()))
    }

    async fn set_handover(&self, project: &Name, journal: Value) -> Result<()> {
        let directory = self.handovers.clone();
        let file = directory.join(format!("{project}.json"));
        blocking(move || {
            fs::create_dir_all(&directory, 0o700)?;
            HANDOVER.check_file(&file, MAX_HISTORY_BYTES as u64)?;
            match without_version(journal) {
                Value::Null => fs::remove_file(&file)?,
                Value::Object(journal) => HANDOVER.write(&file, &journal, Durability::Synced)?,
                _ => return Err(Error::invalid("a handover must be a JSON object or null")),
            }
            // The directory and its parent may be new.
            directory
                .ancestors()
                .take(3)
                .try_for_each(fs::sync_directory)
        })
        .await
    }

    async fn image_blobs(&self) -> Result<Blobs> {
        let engine = Arc::clone(&self.engine);
        let blobs = blocking(move || Ok(engine.image_store().image_blobs())).await?;
        let digests = blobs.iter().map(ToString::to_string).collect();
        Ok(Blobs { digests })
    }

    async fn save_image_without(&self, name: &str, present: Blobs) -> Result<Stream<Bytes>> {
        self.engine.save_for_peer(name, &present.digests).await
    }

    async fn directory_identity(&self, path: &Path) -> Result<Option<(u64, u64)>> {
        // Root may be able to stat what it cannot list, as on NFS with root_squash.
        let readable = tokio::fs::read_dir(path).await.is_ok();
        let metadata = tokio::fs::metadata(path).await.ok().filter(|_| readable);
        Ok(metadata.map(|metadata| (metadata.dev(), metadata.ino())))
    }

    async fn upload(&self, tar: Stream<Bytes>) -> Result<Stream<StagingDirectory>> {
        let name: Name = Id::random().as_str().parse()?;
        let path = self.staging.join(name.as_str());
        fs::create_dir_all(&path, 0o755).context(|| format!("create {}", path.display()))?;
        let guard = RemoveOnDrop(path.clone());
        let tar = StreamReader::new(tar.map_err(std::io::Error::other));
        files::receive(Root::open(&path)?, ExtractOptions::default(), tar).await?;
        Ok(lease(StagingDirectory { name, path }, guard))
    }

    async fn open_build_session(&self) -> Result<Stream<SessionEvent>> {
        self.mirrors.open_session()
    }

    fn build_session(&self, name: &Name) -> Result<Arc<dyn BuildSession>> {
        self.mirrors.session(name)
    }

    async fn update_mirror(
        &self,
        name: &Name,
        update: MirrorUpdate,
        tar: Stream<Bytes>,
    ) -> Result<()> {
        self.mirrors.update(name, update, tar).await
    }

    async fn download(&self, name: &Name) -> Result<Stream<Bytes>> {
        let directory = File::open(self.staging.join(name.as_str()))
            .context(|| format!("open staging directory {name}"))?;
        Ok(tar_stream(|out| files::send_all(directory.into(), out)))
    }
}

fn without_version(mut history: Value) -> Value {
    if let Some(members) = history.as_object_mut() {
        members.remove("format");
    }
    history
}

struct RemoveOnDrop(PathBuf);

impl Drop for RemoveOnDrop {
    fn drop(&mut self) {
        let path = std::mem::take(&mut self.0);
        tokio::task::spawn_blocking(move || remove(&path));
    }
}

fn remove(directory: &Path) {
    if let Err(error) = fs::remove_dir_all(directory) {
        tracing::warn!(%error, "cannot remove a staging directory");
    }
}
