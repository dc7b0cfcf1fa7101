//! The file system of a node with a fake engine: its paths, the contents of its volumes, and their snapshots.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use orc_archive::linux::files::{self, ExtractOptions};
use orc_base::{Clock, Error, Id, Name, Result, fs};
use orc_docker_api::storage::{MirrorUpdate, SessionEvent, StagingDirectory, Storage};
use orc_host::Volumes as _;
use orc_host::fake::FakeHost;
use orc_host::stream::{Bytes, Stream, lease};
use orc_host::volume::project_files::{
    AttachRequest, DIRECTORY_LABEL, PathState, ProjectFiles, REBOUND_LABEL,
};
use orc_host::volume::snapshot::{
    Destination, Generations, SnapshotInfo, SnapshotRequest, Snapshots, Source, StandbyAction,
};
use orc_host::volume::writers::{PlaceUse, WriterQuery};
use orc_host::volume::{LOCAL, VolumeData, VolumeSpec};
use orc_linux::root::Root;
use orc_snapshot::{Capture, Snapshot, Tree, frames};
use parking_lot::Mutex;

use crate::writers::Mounts;

pub(crate) struct Disk {
    pub(crate) host: FakeHost,
    pub(crate) mounts: Mounts,
    /// Has the volumes and the replicas.
    data_root: PathBuf,
    snapshots: Mutex<BTreeMap<String, Arc<Snapshot>>>,
}

pub(crate) fn volume(name: &str) -> VolumeSpec {
    VolumeSpec {
        name: name.into(),
        driver: LOCAL.into(),
        ..VolumeSpec::default()
    }
}

/// Implements a trait. The methods in `unused` fail.
macro_rules! partly {
    ($trait:ident for $type:ty, unused { $($name:ident($($argument:ty),*) -> $output:ty;)* } $($used:tt)*) => {
        #[async_trait::async_trait]
        impl $trait for $type {
            $(async fn $name(&self, $(_: $argument),*) -> Result<$output> {
                Err(orc_base::Error::internal(concat!("the sequences do not need ", stringify!($name))))
            })*
            $($used)*
        }
    };
}

pub(crate) use partly;

impl Disk {
    /// Only a manager sees the client's files.
    pub(crate) fn new(data_root: PathBuf, is_manager: bool, clock: Arc<dyn Clock>) -> Arc<Self> {
        let host = FakeHost::new(clock);
        host.add_image("example/busybox:1", Default::default());
        let prefix = if is_manager {
            "/".into()
        } else {
            data_root.join("root")
        };
        Arc::new(Self {
            host,
            mounts: Mounts {
                prefix,
                ..Mounts::default()
            },
            data_root,
            snapshots: Mutex::default(),
        })
    }

    pub(crate) fn daemon(self: &Arc<Self>) -> Arc<FakeHost> {
        Arc::new(self.host.with_data(self.clone()))
    }

    fn path(&self, path: &Path) -> PathBuf {
        self.mounts
            .prefix
            .join(path.strip_prefix("/").expect("an absolute path"))
    }

    /// It need not exist.
    pub(crate) async fn directory(&self, source: &Source) -> Result<PathBuf> {
        match source {
            Source::Path(path) => Ok(self.path(path)),
            Source::Volume { name, subpath } => {
                let volume = self.host.inspect_volume(name).await?;
                let directory = if volume.owns_data() {
                    self.data_root
                        .join(format!("{name}.{}", volume.created.nanos()))
                } else {
                    self.path(volume.mountpoint.as_ref())
                };
                Ok(directory.join(subpath))
            }
            Source::Image { .. } => Err(Error::unsupported("the images have no files")),
        }
    }

    fn snapshot(&self, id: &str) -> Arc<Snapshot> {
        self.snapshots.lock()[id].clone()
    }
}

async fn unpack(directory: &Path, tar: Stream<Bytes>) -> Result<()> {
    fs::create_dir_all(directory, 0o755)?;
    let tar = tokio_util::io::StreamReader::new(tar.map_err(std::io::Error::other));
    files::receive(Root::open(directory)?, ExtractOptions::default(), tar).await
}

fn written(write: impl FnOnce(&mut Vec<u8>) -> Result<()>) -> Result<Stream<Bytes>> {
    let mut bytes = Vec::new();
    write(&mut bytes)?;
    Ok(stream::iter([Ok(bytes.into())]).boxed())
}

partly! { Storage for Disk, unused {
        upload(Stream<Bytes>) -> Stream<StagingDirectory>;
        open_build_session() -> Stream<SessionEvent>;
        update_mirror(&Name, MirrorUpdate, Stream<Bytes>) -> ();
        download(&Name) -> Stream<Bytes>;
    }

    async fn directory_identity(&self, path: &Path) -> Result<Option<(u64, u64)>> {
        Ok(path.metadata().ok().map(|found| (found.dev(), found.ino())))
    }
}

#[async_trait]
impl ProjectFiles for Disk {
    async fn inspect_path(&self, path: PathBuf, _: bool) -> Result<PathState> {
        let path = self.path(&path);
        Ok(PathState {
            kind: orc_archive::project::kind(&path)?,
            identity: (path.metadata().map_or(0, |found| found.ino()), 0),
            ..PathState::default()
        })
    }

    async fn find_writers(&self, query: &WriterQuery) -> Result<Vec<PlaceUse>> {
        let mut all = Vec::new();
        for place in &query.places {
            all.push(self.mounts.find(&self.host, place).await);
        }
        Ok(all)
    }

    async fn seed_volume(&self, name: &str, _: &str, tar: Stream<Bytes>) -> Result<()> {
        self.host.create_volume(&volume(name)).await?;
        unpack(&self.directory(&Source::volume(name)).await?, tar).await
    }

    async fn attach_volume(&self, name: &str, request: &AttachRequest) -> Result<()> {
        let mut spec = volume(name);
        if request.rebind {
            spec.labels.insert(REBOUND_LABEL.into(), "true".into());
            self.host.forget_volume(name);
        }
        if let Some(path) = request.path.as_ref().and_then(|path| path.to_str()) {
            spec.labels.insert(DIRECTORY_LABEL.into(), path.into());
            spec.options = [("o".into(), "bind".into()), ("device".into(), path.into())].into();
            self.host.create_volume(&spec).await?;
            std::fs::create_dir_all(self.directory(&Source::volume(name)).await?)?;
        }
        Ok(())
    }

    async fn release_volume(&self, name: &str) -> Result<Option<PathBuf>> {
        // It fails while a container uses the volume.
        let _ = self.host.remove_volume(name, true).await;
        Ok(None)
    }
}

partly! { VolumeData for Disk, unused {
        retain_volume(&str, &BTreeMap<String, String>) -> ();
    }

    async fn replica_manifest(&self, _: &str) -> Result<Stream<Bytes>> {
        Ok(stream::empty().boxed())
    }

    /// The changes are always the whole volume.
    async fn volume_changes(&self, name: &str, _: Stream<Bytes>) -> Result<Stream<Bytes>> {
        self.export_volume(name).await
    }

    async fn update_replica(&self, replica: &str, changes: Stream<Bytes>, _: bool) -> Result<()> {
        self.fill_replica(replica, changes).await
    }

    async fn commit_replica(&self, replica: &str, spec: &VolumeSpec) -> Result<()> {
        self.host.create_volume(spec).await?;
        let directory = self.directory(&Source::volume(&spec.name)).await?;
        Ok(std::fs::rename(self.data_root.join(replica), directory)?)
    }

    async fn export_volume(&self, name: &str) -> Result<Stream<Bytes>> {
        let request = SnapshotRequest { sources: vec![Source::volume(name)], copy_within: None, freeze_timeout: Default::default() };
        let created = self.create_snapshot(&request).await?.try_next().await?;
        self.export_snapshot(&created.expect("a snapshot").id, 0).await
    }

    async fn import_volume(&self, name: &str, tar: Stream<Bytes>, _: bool) -> Result<()> {
        self.seed_volume(name, "", tar).await
    }

    async fn create_replica(&self) -> Result<Stream<String>> {
        Ok(lease(Id::random().to_string(), ()))
    }
}

partly! { Snapshots for Disk, unused {
        replica_signature(&str) -> Stream<Bytes>;
        snapshot_delta(&str, usize, Stream<Bytes>) -> Stream<Bytes>;
        patch_replica(&str, Stream<Bytes>) -> u64;
        update_standby(&str, &StandbyAction) -> ();
        export_standby(&str) -> Stream<Bytes>;
    }

    async fn create_snapshot(&self, request: &SnapshotRequest) -> Result<Stream<SnapshotInfo>> {
        let (id, mut trees) = (Id::random().to_string(), Vec::new());
        for source in &request.sources {
            trees.push(Tree { root: Root::open(&self.directory(source).await?)?, file: None });
        }
        let (is_file, spool) = (vec![false; trees.len()], self.data_root.join(&id));
        fs::create_dir_all(&spool, 0o700)?;
        let mut capture = Capture::begin(trees, spool, None)?;
        capture.scan(None)?;
        self.snapshots.lock().insert(id.clone(), Arc::new(capture.finish()));
        Ok(lease(SnapshotInfo { id, frozen: Default::default(), is_file, missing: Vec::new() }, ()))
    }

    async fn snapshot_entries(&self, id: &str, source: usize) -> Result<Stream<Bytes>> {
        written(|out| frames::write_list(out, self.snapshot(id).entries(source)?))
    }

    async fn read_snapshot(&self, id: &str, source: usize, entry: usize, offset: u64) -> Result<Bytes> {
        Ok(self.snapshot(id).read(source, entry, offset)?.into())
    }

    async fn export_snapshot(&self, id: &str, source: usize) -> Result<Stream<Bytes>> {
        written(|out| self.snapshot(id).export(source, out))
    }

    async fn fill_replica(&self, replica: &str, tar: Stream<Bytes>) -> Result<()> {
        unpack(&self.data_root.join(replica), tar).await
    }

    async fn install_replica(&self, replica: &str, destination: &Destination) -> Result<()> {
        if let Some(name) = destination.source.volume_name() {
            self.host.create_volume(&VolumeSpec { name: name.into(), ..destination.spec.clone() }).await?;
        }
        let directory = self.directory(&destination.source).await?;
        fs::create_dir_all(&directory, 0o755)?;
        if !destination.replace && !fs::list(&directory)?.is_empty() {
            return Err(Error::conflict(format!("{} has data", destination.source)));
        }
        fs::remove_file(&directory.join("rows"))?;
        for file in fs::list(&self.data_root.join(replica))? {
            std::fs::rename(&file, directory.join(file.file_name().expect("a name")))?;
        }
        Ok(())
    }

    async fn standby_generations(&self) -> Result<Generations> {
        Ok(Generations::new())
    }
}
