//! [`VolumeData`] and [`ClusterVolumes`] over a daemon's socket.

use std::collections::BTreeMap;

use async_trait::async_trait;
use orc_base::Result;
use orc_host::stream::{Bytes, Stream};
use orc_host::swarm::standby::{Failover, Standby, StandbyRequest};
use orc_host::swarm::volumes::{
    ClusterVolume, ClusterVolumes, MoveEvent, PrepareRequest, PrepareResponse,
};
use orc_host::volume::{VolumeData, VolumeSpec};

use crate::client::Client;
use crate::client::request::ApiRequest;
use crate::client::storage::{map_outdated_daemon, map_unknown_route};
use crate::client::uri::RequestUri;

const ARCHIVE: &str = "/orc/v1/volumes/{}/archive";
const STANDBYS: &str = "/orc/v1/cluster/standbys";
const REPLICA: &str = "/orc/v1/replicas/{}";
const CLUSTER_ARCHIVE: &str = "/orc/v1/cluster/volumes/{}/archive";

#[async_trait]
impl VolumeData for Client {
    async fn export_volume(&self, name: &str) -> Result<Stream<Bytes>> {
        ApiRequest::get(RequestUri::with_name(ARCHIVE, name))
            .bytes(&self.connections)
            .await
    }

    async fn import_volume(&self, name: &str, tar: Stream<Bytes>, replace: bool) -> Result<()> {
        let request =
            ApiRequest::put(RequestUri::with_name(ARCHIVE, name).flag("replace", replace));
        request.tar(tar).execute(&self.connections).await
    }

    async fn retain_volume(&self, name: &str, labels: &BTreeMap<String, String>) -> Result<()> {
        let request = ApiRequest::post(RequestUri::with_name("/orc/v1/volumes/{}/retain", name))
            .json(labels)?;
        request
            .execute(&self.connections)
            .await
            .map_err(map_outdated_daemon)
    }

    async fn create_replica(&self) -> Result<Stream<String>> {
        ApiRequest::post(RequestUri::new("/orc/v1/replicas"))
            .lines(&self.connections)
            .await
    }

    async fn replica_manifest(&self, replica: &str) -> Result<Stream<Bytes>> {
        ApiRequest::get(RequestUri::with_name(REPLICA, replica))
            .bytes(&self.connections)
            .await
    }

    async fn volume_changes(&self, name: &str, manifest: Stream<Bytes>) -> Result<Stream<Bytes>> {
        let request = ApiRequest::post(RequestUri::with_name("/orc/v1/volumes/{}/changes", name));
        request.tar(manifest).bytes(&self.connections).await
    }

    async fn update_replica(
        &self,
        replica: &str,
        changes: Stream<Bytes>,
        verify: bool,
    ) -> Result<()> {
        let request =
            ApiRequest::put(RequestUri::with_name(REPLICA, replica).flag("verify", verify));
        request.tar(changes).execute(&self.connections).await
    }

    async fn commit_replica(&self, replica: &str, spec: &VolumeSpec) -> Result<()> {
        let request =
            ApiRequest::post(RequestUri::with_name("/orc/v1/replicas/{}/commit", replica));
        request.json(spec)?.execute(&self.connections).await
    }
}

#[async_trait]
impl ClusterVolumes for Client {
    async fn cluster_volumes(&self) -> Result<Vec<ClusterVolume>> {
        let request = ApiRequest::get(RequestUri::new("/orc/v1/cluster/volumes"));
        request
            .read(&self.connections)
            .await
            .map_err(map_outdated_daemon)
    }

    async fn prepare_volumes(&self, request: &PrepareRequest) -> Result<PrepareResponse> {
        let api_request =
            ApiRequest::post(RequestUri::new("/orc/v1/cluster/volumes/prepare")).json(request)?;
        api_request
            .read(&self.connections)
            .await
            .map_err(map_outdated_daemon)
    }

    async fn remove_cluster_volume(&self, name: &str, force: bool) -> Result<Vec<String>> {
        let uri = RequestUri::with_name("/orc/v1/cluster/volumes/{}", name).flag("force", force);
        ApiRequest::delete(uri).read(&self.connections).await
    }

    async fn move_volume(&self, name: &str, node: &str) -> Result<Stream<MoveEvent>> {
        let uri =
            RequestUri::with_name("/orc/v1/cluster/volumes/{}/move", name).param("node", node);
        ApiRequest::post(uri).lines(&self.connections).await
    }

    async fn bind_volume(&self, name: &str, node: &str) -> Result<()> {
        let uri =
            RequestUri::with_name("/orc/v1/cluster/volumes/{}/bind", name).param("node", node);
        ApiRequest::post(uri).execute(&self.connections).await
    }

    async fn standbys(&self) -> Result<Vec<Standby>> {
        ApiRequest::get(RequestUri::new(STANDBYS))
            .read(&self.connections)
            .await
            .map_err(map_outdated_daemon)
    }

    async fn set_standbys(&self, request: &StandbyRequest) -> Result<()> {
        ApiRequest::post(RequestUri::new(STANDBYS))
            .json(request)?
            .execute(&self.connections)
            .await
            .map_err(map_unknown_route)
    }

    async fn fail_over(&self, name: &str, node: Option<&str>, confirmed: bool) -> Result<Failover> {
        let uri = RequestUri::with_name("/orc/v1/cluster/volumes/{}/failover", name)
            .optional_param("node", node)
            .flag("force", confirmed);
        ApiRequest::post(uri)
            .read(&self.connections)
            .await
            .map_err(map_unknown_route)
    }

    async fn export_from(&self, node: &str, name: &str) -> Result<Stream<Bytes>> {
        let request =
            ApiRequest::get(RequestUri::with_name(CLUSTER_ARCHIVE, name).param("node", node));
        request.bytes(&self.connections).await
    }

    async fn import_into(
        &self,
        node: &str,
        name: &str,
        tar: Stream<Bytes>,
        replace: bool,
    ) -> Result<()> {
        let uri = RequestUri::with_name(CLUSTER_ARCHIVE, name).param("node", node);
        let request = ApiRequest::put(uri.flag("replace", replace));
        request.tar(tar).execute(&self.connections).await
    }
}
