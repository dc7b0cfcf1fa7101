//! The storage of a daemon with a fake engine: its records, its view of the file system, and the volumes of its cluster.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use orc_base::{Error, Name, Result};
use orc_docker_api::storage::{MirrorUpdate, SessionEvent, StagingDirectory, Storage};
use orc_host::Host;
use orc_host::stream::{Bytes, Stream};
use orc_host::swarm::ServiceSpec;
use orc_host::swarm::standby::{Failover, Standby, StandbyRequest};
use orc_host::swarm::volumes::{
    ClusterVolume, ClusterVolumes, MoveEvent, PrepareRequest, PrepareResponse, VolumeState,
    local_volume,
};
use orc_host::volume::project_files::{
    AttachRequest, DIRECTORY_LABEL, PathState, ProjectFiles, REBOUND_LABEL,
};
use orc_host::volume::writers::{PlaceUse, WriterQuery};
use orc_host::volume::{LOCAL, VolumeSpec};
use serde_json::Value;

use crate::writers::Mounts;

pub(crate) struct Disk {
    pub(crate) host: Arc<dyn Host>,
    /// That of `shop`. Other projects are never deployed.
    pub(crate) record: Mutex<Value>,
    pub(crate) mounts: Mounts,
    pub(crate) journal: Mutex<Value>,
}

fn volume(name: &str) -> VolumeSpec {
    VolumeSpec {
        name: name.into(),
        driver: LOCAL.into(),
        ..VolumeSpec::default()
    }
}

fn unused<T>() -> Result<T> {
    Err(Error::internal("a local project does not need this"))
}

#[async_trait]
impl Storage for Disk {
    async fn history(&self, project: &Name) -> Result<Value> {
        let own = (project.as_str() == "shop").then(|| self.record.lock().expect("lock").clone());
        Ok(own.unwrap_or_default())
    }
    async fn set_history(&self, project: &Name, history: Value) -> Result<()> {
        if project.as_str() == "shop" {
            *self.record.lock().expect("lock") = history;
        }
        Ok(())
    }
    async fn lock_project(&self, _: &Name) -> Result<Stream<bool>> {
        Ok(Box::pin(futures_util::stream::iter([Ok(true)])))
    }
    async fn handover(&self, _: &Name) -> Result<Value> {
        Ok(self.journal.lock().expect("lock").clone())
    }
    async fn directory_identity(&self, path: &Path) -> Result<Option<(u64, u64)>> {
        Ok(path.metadata().ok().map(|found| (found.dev(), found.ino())))
    }
    async fn set_handover(&self, _: &Name, journal: Value) -> Result<()> {
        *self.journal.lock().expect("lock") = journal;
        Ok(())
    }
    async fn upload(&self, _: Stream<Bytes>) -> Result<Stream<StagingDirectory>> {
        unused()
    }
    async fn open_build_session(&self) -> Result<Stream<SessionEvent>> {
        unused()
    }
    async fn update_mirror(&self, _: &Name, _: MirrorUpdate, _: Stream<Bytes>) -> Result<()> {
        unused()
    }
    async fn download(&self, _: &Name) -> Result<Stream<Bytes>> {
        unused()
    }
}

#[async_trait]
impl ProjectFiles for Disk {
    async fn inspect_path(&self, path: PathBuf, _: bool) -> Result<PathState> {
        Ok(PathState {
            kind: orc_archive::project::kind(&path)?,
            identity: (path.metadata().map_or(0, |found| found.ino()), 0),
            ..PathState::default()
        })
    }
    async fn find_writers(&self, query: &WriterQuery) -> Result<Vec<PlaceUse>> {
        let mut all = Vec::new();
        for place in &query.places {
            all.push(self.mounts.find(&*self.host, place).await);
        }
        Ok(all)
    }
    async fn seed_volume(&self, _: &str, _: Stream<Bytes>) -> Result<()> {
        unused()
    }
    async fn attach_volume(&self, name: &str, request: &AttachRequest) -> Result<()> {
        let mut spec = volume(name);
        if request.rebind {
            self.host.remove_volume(name, true).await?;
            spec.labels.insert(REBOUND_LABEL.into(), "true".into());
        }
        if let Some(path) = request.path.as_ref().and_then(|path| path.to_str()) {
            spec.labels.insert(DIRECTORY_LABEL.into(), path.into());
            spec.options = [("o".into(), "bind".into()), ("device".into(), path.into())].into();
            std::fs::create_dir_all(self.host.create_volume(&spec).await?.mountpoint)?;
        }
        Ok(())
    }
    async fn release_volume(&self, name: &str) -> Result<Option<PathBuf>> {
        self.host.remove_volume(name, true).await.map(|()| None)
    }
}

#[async_trait]
impl ClusterVolumes for Disk {
    async fn cluster_volumes(&self) -> Result<Vec<ClusterVolume>> {
        let copies = self
            .host
            .list_volumes()
            .await?
            .into_iter()
            .map(|volume| ClusterVolume {
                name: volume.name,
                node: "machine".into(),
                state: VolumeState::Bound,
                node_status: "ready".into(),
                project: "shop".into(),
                services: Vec::new(),
                claim: String::new(),
                journal: None,
            });
        Ok(copies.collect())
    }
    async fn prepare_volumes(&self, request: &PrepareRequest) -> Result<PrepareResponse> {
        for name in Vec::from_iter(
            request
                .services
                .iter()
                .flat_map(ServiceSpec::mounts)
                .filter_map(local_volume),
        ) {
            self.host.create_volume(&volume(name)).await?;
        }
        Ok(PrepareResponse::default())
    }
    async fn standbys(&self) -> Result<Vec<Standby>> {
        Ok(Vec::new())
    }
    async fn set_standbys(&self, _: &StandbyRequest) -> Result<()> {
        Ok(())
    }
    async fn remove_cluster_volume(&self, _: &str, _: bool) -> Result<Vec<String>> {
        unused()
    }
    async fn move_volume(&self, _: &str, _: &str) -> Result<Stream<MoveEvent>> {
        unused()
    }
    async fn bind_volume(&self, _: &str, _: &str) -> Result<()> {
        unused()
    }
    async fn fail_over(&self, _: &str, _: Option<&str>, _: bool) -> Result<Failover> {
        unused()
    }
    async fn export_from(&self, _: &str, _: &str) -> Result<Stream<Bytes>> {
        unused()
    }
    async fn import_into(&self, _: &str, _: &str, _: Stream<Bytes>, _: bool) -> Result<()> {
        unused()
    }
}
