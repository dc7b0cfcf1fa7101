//! The daemon's side of [`Storage`]: staging directories, build sessions and partial images.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use futures_util::TryStreamExt;
use orc_archive::linux::files::{self, ExtractOptions};
use orc_archive::pipe::{blocking, tar_stream};
use orc_base::dirs::Dirs;
use orc_base::{Context, Id, Name, Result, fs};
use orc_buildkit::Mirrors;
use orc_docker_api::storage::{Blobs, MirrorUpdate, SessionEvent, StagingDirectory, Storage};
use orc_engine::Engine;
use orc_host::image::build_session::BuildSession;
use orc_host::stream::{Bytes, Stream, lease};
use orc_linux::root::Root;
use tokio_util::io::StreamReader;

pub(crate) struct DiskStorage {
    engine: Arc<Engine>,
    staging: PathBuf,
    mirrors: Mirrors,
}

impl DiskStorage {
    /// Removes the staging directories that a crashed daemon left.
    pub(crate) fn open(dirs: &Dirs, engine: Arc<Engine>) -> Self {
        let staging = dirs.data().join("staging");
        remove(&staging);
        Self {
            staging,
            engine,
            mirrors: Mirrors::default(),
        }
    }
}

#[async_trait]
impl Storage for DiskStorage {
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
