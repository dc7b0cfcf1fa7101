//! Makes a fake host a [`NodeDaemon`](crate::volume::snapshot::NodeDaemon), whose data a test keeps.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use orc_base::{Error, Result};

use crate::fake::FakeHost;
use crate::stream::{Bytes, Stream};
use crate::volume::project_files::{AttachRequest, PathState, ProjectFiles};
use crate::volume::snapshot::{
    Destination, Generations, SnapshotInfo, SnapshotRequest, Snapshots, StandbyAction,
};
use crate::volume::writers::{PlaceUse, WriterQuery};
use crate::volume::{VolumeData, VolumeSpec};

pub trait NodeData: VolumeData + Snapshots + ProjectFiles {}

impl<T: VolumeData + Snapshots + ProjectFiles> NodeData for T {}

impl FakeHost {
    /// The same machine, with the contents of its volumes and paths.
    #[must_use]
    pub fn with_data(&self, data: Arc<dyn NodeData>) -> Self {
        Self {
            data: Some(data),
            ..self.clone()
        }
    }
}

macro_rules! forward {
    ($trait:ident: $($name:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {
        #[async_trait::async_trait]
        impl $trait for FakeHost {
            $(async fn $name(&self, $($argument: $type),*) -> Result<$output> {
                let data = self.data.as_ref().ok_or_else(|| Error::unsupported("this fake host has no data"))?;
                data.$name($($argument),*).await
            })*
        }
    };
}

forward! { VolumeData:
    export_volume(name: &str) -> Stream<Bytes>;
    import_volume(name: &str, tar: Stream<Bytes>, replace: bool) -> ();
    retain_volume(name: &str, labels: &BTreeMap<String, String>) -> ();
    create_replica() -> Stream<String>;
    replica_manifest(replica: &str) -> Stream<Bytes>;
    volume_changes(name: &str, manifest: Stream<Bytes>) -> Stream<Bytes>;
    update_replica(replica: &str, changes: Stream<Bytes>, verify: bool) -> ();
    commit_replica(replica: &str, spec: &VolumeSpec) -> ();
}

forward! { Snapshots:
    create_snapshot(request: &SnapshotRequest) -> Stream<SnapshotInfo>;
    snapshot_entries(id: &str, source: usize) -> Stream<Bytes>;
    read_snapshot(id: &str, source: usize, entry: usize, offset: u64) -> Bytes;
    export_snapshot(id: &str, source: usize) -> Stream<Bytes>;
    replica_signature(replica: &str) -> Stream<Bytes>;
    snapshot_delta(id: &str, source: usize, signature: Stream<Bytes>) -> Stream<Bytes>;
    patch_replica(replica: &str, delta: Stream<Bytes>) -> u64;
    fill_replica(replica: &str, tar: Stream<Bytes>) -> ();
    install_replica(replica: &str, destination: &Destination) -> ();
    update_standby(volume: &str, action: &StandbyAction) -> ();
    standby_generations() -> Generations;
    export_standby(volume: &str) -> Stream<Bytes>;
}

forward! { ProjectFiles:
    inspect_path(path: PathBuf, fingerprint: bool) -> PathState;
    find_writers(query: &WriterQuery) -> Vec<PlaceUse>;
    seed_volume(name: &str, version: &str, tar: Stream<Bytes>) -> ();
    attach_volume(name: &str, request: &AttachRequest) -> ();
    release_volume(name: &str) -> Option<PathBuf>;
}
