//! [`VolumeData`] and [`ClusterVolumes`] over a daemon's socket.

use std::collections::BTreeMap;

use async_trait::async_trait;
use orc_base::Result;
use orc_host::stream::{Bytes, Stream};
use orc_host::swarm::volumes::{ClusterVolume, ClusterVolumes, MoveEvent, Prepare, Prepared};
use orc_host::volume::{VolumeData, VolumeSpec};

use crate::client::Client;
use crate::client::address::Address;
use crate::client::request::Ask;
use crate::client::storage::outdated;

const ARCHIVE: &str = "/orc/v1/volumes/{}/archive";
const REPLICA: &str = "/orc/v1/replicas/{}";
const CLUSTER_ARCHIVE: &str = "/orc/v1/cluster/volumes/{}/archive";

#[async_trait]
impl VolumeData for Client {
    async fn export_volume(&self, name: &str) -> Result<Stream<Bytes>> {
        Ask::get(Address::of(ARCHIVE, name))
            .bytes(&self.connections)
            .await
    }

    async fn import_volume(&self, name: &str, tar: Stream<Bytes>, replace: bool) -> Result<()> {
        let ask = Ask::put(Address::of(ARCHIVE, name).flag("replace", replace));
        ask.tar(tar).done(&self.connections).await
    }

    async fn retain_volume(&self, name: &str, labels: &BTreeMap<String, String>) -> Result<()> {
        let ask = Ask::post(Address::of("/orc/v1/volumes/{}/retain", name)).json(labels)?;
        ask.done(&self.connections).await.map_err(outdated)
    }

    async fn create_replica(&self) -> Result<Stream<String>> {
        Ask::post(Address::new("/orc/v1/replicas"))
            .lines(&self.connections)
            .await
    }

    async fn replica_manifest(&self, replica: &str) -> Result<Stream<Bytes>> {
        Ask::get(Address::of(REPLICA, replica))
            .bytes(&self.connections)
            .await
    }

    async fn volume_changes(&self, name: &str, manifest: Stream<Bytes>) -> Result<Stream<Bytes>> {
        let ask = Ask::post(Address::of("/orc/v1/volumes/{}/changes", name));
        ask.tar(manifest).bytes(&self.connections).await
    }

    async fn update_replica(
        &self,
        replica: &str,
        changes: Stream<Bytes>,
        verify: bool,
    ) -> Result<()> {
        let ask = Ask::put(Address::of(REPLICA, replica).flag("verify", verify));
        ask.tar(changes).done(&self.connections).await
    }

    async fn commit_replica(&self, replica: &str, spec: &VolumeSpec) -> Result<()> {
        let ask = Ask::post(Address::of("/orc/v1/replicas/{}/commit", replica));
        ask.json(spec)?.done(&self.connections).await
    }
}

#[async_trait]
impl ClusterVolumes for Client {
    async fn cluster_volumes(&self) -> Result<Vec<ClusterVolume>> {
        let ask = Ask::get(Address::new("/orc/v1/cluster/volumes"));
        ask.read(&self.connections).await.map_err(outdated)
    }

    async fn prepare_volumes(&self, request: &Prepare) -> Result<Prepared> {
        let ask = Ask::post(Address::new("/orc/v1/cluster/volumes/prepare")).json(request)?;
        ask.read(&self.connections).await.map_err(outdated)
    }

    async fn remove_cluster_volume(&self, name: &str, force: bool) -> Result<Vec<String>> {
        let address = Address::of("/orc/v1/cluster/volumes/{}", name).flag("force", force);
        Ask::delete(address).read(&self.connections).await
    }

    async fn move_volume(&self, name: &str, node: &str) -> Result<Stream<MoveEvent>> {
        let address = Address::of("/orc/v1/cluster/volumes/{}/move", name).with("node", node);
        Ask::post(address).lines(&self.connections).await
    }

    async fn export_from(&self, node: &str, name: &str) -> Result<Stream<Bytes>> {
        let ask = Ask::get(Address::of(CLUSTER_ARCHIVE, name).with("node", node));
        ask.bytes(&self.connections).await
    }

    async fn import_into(
        &self,
        node: &str,
        name: &str,
        tar: Stream<Bytes>,
        replace: bool,
    ) -> Result<()> {
        let address = Address::of(CLUSTER_ARCHIVE, name).with("node", node);
        let ask = Ask::put(address.flag("replace", replace));
        ask.tar(tar).done(&self.connections).await
    }
}
