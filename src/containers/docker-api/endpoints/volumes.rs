//! The routes that copy, snapshot and place the data of volumes.

use std::collections::BTreeMap;

use orc_base::Result;
use orc_host::stream::{Bytes, Stream};
use orc_host::swarm::standby::{Failover, Standby, StandbyRequest};
use orc_host::swarm::volumes::{
    ClusterVolume, ClusterVolumes, MoveEvent, PrepareRequest, PrepareResponse,
};
use orc_host::volume::snapshot::{
    Destination, Generations, SnapshotInfo, SnapshotRequest, Snapshots, StandbyAction,
};
use orc_host::volume::{VolumeData, VolumeSpec};

use crate::client::Client;

impl Client {
    /// A snapshot of a volume as a tar archive. An empty `node` is the daemon itself.
    pub async fn export_volume_snapshot(&self, node: &str, name: &str) -> Result<Stream<Bytes>> {
        self.connections.export_volume_snapshot(node, name).await
    }
}

endpoints! {
    VOLUME_DATA = |call| call.volume_data()?, { impl VolumeData for Client; }

    GET "/orc/v1/volumes/{}/archive" (Admin, Empty)
    fn export_volume([name] name: &str) -> Stream<Bytes> as tar;

    PUT "/orc/v1/volumes/{}/archive" (Admin, Stream)
    fn import_volume([name] name: &str, [stream] tar: Stream<Bytes>, [flag "replace"] replace: bool) -> () as empty;

    POST "/orc/v1/volumes/{}/retain" (Admin, Json)
    fn retain_volume([name] name: &str, [&json] labels: &BTreeMap<String, String>) -> () as empty;

    POST "/orc/v1/volumes/{}/changes" (Admin, Stream) audit(false)
    fn volume_changes([name] name: &str, [stream] manifest: Stream<Bytes>) -> Stream<Bytes> as binary;

    POST "/orc/v1/replicas" (Admin, Empty)
    fn create_replica() -> Stream<String> as lines;

    GET "/orc/v1/replicas/{}" (Admin, Empty)
    fn replica_manifest([name] replica: &str) -> Stream<Bytes> as binary;

    PUT "/orc/v1/replicas/{}" (Admin, Stream)
    fn update_replica([name] replica: &str, [stream] changes: Stream<Bytes>, [flag "verify"] verify: bool)
        -> () as empty;

    POST "/orc/v1/replicas/{}/commit" (Admin, Json)
    fn commit_replica([name] replica: &str, [&json] spec: &VolumeSpec) -> () as empty;
}

endpoints! {
    SNAPSHOTS = |call| call.membership.node_daemon(call.node()).await?, { impl Snapshots for Client; }

    POST "/orc/v1/snapshots" (Admin, Json)
    fn create_snapshot([&json] request: &SnapshotRequest) -> Stream<SnapshotInfo> as lines;

    GET "/orc/v1/snapshots/{}" (Admin, Empty)
    fn snapshot_entries([name] id: &str, [value "source"] source: usize) -> Stream<Bytes> as binary;

    GET "/orc/v1/snapshots/{}/data" (Admin, Empty)
    fn read_snapshot(
        [name] id: &str, [value "source"] source: usize, [value "entry"] entry: usize, [value "offset"] offset: u64
    ) -> Bytes as bytes;

    GET "/orc/v1/snapshots/{}/archive" (Admin, Empty)
    fn export_snapshot([name] id: &str, [value "source"] source: usize) -> Stream<Bytes> as tar;

    POST "/orc/v1/snapshots/{}/delta" (Admin, Stream) audit(false)
    fn snapshot_delta([name] id: &str, [value "source"] source: usize, [stream] signature: Stream<Bytes>)
        -> Stream<Bytes> as binary;

    GET "/orc/v1/replicas/{}/signature" (Admin, Empty)
    fn replica_signature([name] replica: &str) -> Stream<Bytes> as binary;

    PUT "/orc/v1/replicas/{}/delta" (Admin, Stream) audit(false)
    fn patch_replica([name] replica: &str, [stream] delta: Stream<Bytes>) -> u64 as json;

    PUT "/orc/v1/replicas/{}/archive" (Admin, Stream)
    fn fill_replica([name] replica: &str, [stream] tar: Stream<Bytes>) -> () as empty;

    POST "/orc/v1/replicas/{}/install" (Admin, Json)
    fn install_replica([name] replica: &str, [&json] destination: &Destination) -> () as empty;

    GET "/orc/v1/standbys" (Admin, Empty)
    fn standby_generations() -> Generations as json;

    GET "/orc/v1/standbys/{}/archive" (Admin, Empty)
    fn export_standby([name] volume: &str) -> Stream<Bytes> as tar;

    POST "/orc/v1/volumes/{}/standby" (Admin, Json)
    fn update_standby([name] volume: &str, [&json] action: &StandbyAction) -> () as empty;
}

endpoints! {
    CLUSTER_VOLUMES = |call| call.membership.volumes().await?, { impl ClusterVolumes for Client; }

    GET "/orc/v1/cluster/volumes" (Session, Empty)
    fn cluster_volumes() -> Vec<ClusterVolume> as json;

    POST "/orc/v1/cluster/volumes/prepare" (Can("create", "deployments.apps"), Json)
    fn prepare_volumes([&json] request: &PrepareRequest) -> PrepareResponse as json;

    DELETE "/orc/v1/cluster/volumes/{}" (Admin, Empty)
    fn remove_cluster_volume([name] name: &str, [flag "force"] force: bool) -> Vec<String> as json;

    POST "/orc/v1/cluster/volumes/{}/move" (Admin, Empty)
    fn move_volume([name] name: &str, [required text "node"] node: &str) -> Stream<MoveEvent> as lines;

    POST "/orc/v1/cluster/volumes/{}/bind" (Admin, Empty)
    fn bind_volume([name] name: &str, [required text "node"] node: &str) -> () as empty;

    POST "/orc/v1/cluster/volumes/{}/failover" (Admin, Empty)
    fn fail_over([name] name: &str, [optional "node"] node: Option<&str>, [flag "force"] confirmed: bool)
        -> Failover as json;

    GET "/orc/v1/cluster/volumes/{}/archive" (Admin, Empty)
    fn export_from([required text "node"] node: &str, [name] name: &str) -> Stream<Bytes> as tar;

    PUT "/orc/v1/cluster/volumes/{}/archive" (Admin, Stream)
    fn import_into(
        [required text "node"] node: &str, [name] name: &str, [stream] tar: Stream<Bytes>, [flag "replace"] replace: bool
    ) -> () as empty;

    GET "/orc/v1/cluster/standbys" (Session, Empty)
    fn standbys() -> Vec<Standby> as json;

    POST "/orc/v1/cluster/standbys" (Admin, Json)
    fn set_standbys([&json] request: &StandbyRequest) -> () as empty;
}
