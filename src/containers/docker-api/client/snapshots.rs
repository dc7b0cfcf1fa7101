//! [`Snapshots`] over a daemon's socket.

use async_trait::async_trait;
use orc_base::Result;
use orc_host::stream::{Bytes, Stream};
use orc_host::volume::snapshot::{
    Destination, Generations, SnapshotInfo, SnapshotRequest, Snapshots, StandbyAction,
};

use crate::client::Client;
use crate::client::request::ApiRequest;
use crate::client::storage::map_unknown_route;
use crate::client::uri::RequestUri;

fn source_uri(pattern: &str, id: &str, source: usize) -> RequestUri {
    RequestUri::with_name(pattern, id).param("source", &source.to_string())
}

impl Client {
    /// A snapshot of a volume as a tar archive. An empty `node` is the daemon itself.
    pub async fn export_volume_snapshot(&self, node: &str, name: &str) -> Result<Stream<Bytes>> {
        let uri = RequestUri::with_name("/orc/v1/volumes/{}/snapshot", name).param("node", node);
        ApiRequest::post(uri)
            .bytes(&self.connections)
            .await
            .map_err(map_unknown_route)
    }
}

#[async_trait]
impl Snapshots for Client {
    async fn create_snapshot(&self, request: &SnapshotRequest) -> Result<Stream<SnapshotInfo>> {
        let request = ApiRequest::post(RequestUri::new("/orc/v1/snapshots")).json(request)?;
        request
            .lines(&self.connections)
            .await
            .map_err(map_unknown_route)
    }

    async fn snapshot_entries(&self, id: &str, source: usize) -> Result<Stream<Bytes>> {
        ApiRequest::get(source_uri("/orc/v1/snapshots/{}", id, source))
            .bytes(&self.connections)
            .await
    }

    async fn read_snapshot(
        &self,
        id: &str,
        source: usize,
        entry: usize,
        offset: u64,
    ) -> Result<Bytes> {
        let uri = source_uri("/orc/v1/snapshots/{}/data", id, source)
            .param("entry", &entry.to_string())
            .param("offset", &offset.to_string());
        Ok(ApiRequest::get(uri)
            .send(&self.connections)
            .await?
            .into_body())
    }

    async fn export_snapshot(&self, id: &str, source: usize) -> Result<Stream<Bytes>> {
        ApiRequest::get(source_uri("/orc/v1/snapshots/{}/archive", id, source))
            .bytes(&self.connections)
            .await
    }

    async fn replica_signature(&self, replica: &str) -> Result<Stream<Bytes>> {
        let uri = RequestUri::with_name("/orc/v1/replicas/{}/signature", replica);
        ApiRequest::get(uri).bytes(&self.connections).await
    }

    async fn snapshot_delta(
        &self,
        id: &str,
        source: usize,
        signature: Stream<Bytes>,
    ) -> Result<Stream<Bytes>> {
        let request = ApiRequest::post(source_uri("/orc/v1/snapshots/{}/delta", id, source));
        request.tar(signature).bytes(&self.connections).await
    }

    async fn patch_replica(&self, replica: &str, delta: Stream<Bytes>) -> Result<u64> {
        let request = ApiRequest::put(RequestUri::with_name("/orc/v1/replicas/{}/delta", replica));
        request.tar(delta).read(&self.connections).await
    }

    async fn fill_replica(&self, replica: &str, tar: Stream<Bytes>) -> Result<()> {
        let request = ApiRequest::put(RequestUri::with_name(
            "/orc/v1/replicas/{}/archive",
            replica,
        ));
        request
            .tar(tar)
            .execute(&self.connections)
            .await
            .map_err(map_unknown_route)
    }

    async fn install_replica(&self, replica: &str, destination: &Destination) -> Result<()> {
        let request = ApiRequest::post(RequestUri::with_name(
            "/orc/v1/replicas/{}/install",
            replica,
        ));
        request.json(destination)?.execute(&self.connections).await
    }

    async fn standby_generations(&self) -> Result<Generations> {
        ApiRequest::get(RequestUri::new("/orc/v1/standbys"))
            .read(&self.connections)
            .await
            .map_err(map_unknown_route)
    }

    async fn export_standby(&self, volume: &str) -> Result<Stream<Bytes>> {
        ApiRequest::get(RequestUri::with_name("/orc/v1/standbys/{}/archive", volume))
            .bytes(&self.connections)
            .await
            .map_err(map_unknown_route)
    }

    async fn update_standby(&self, volume: &str, action: &StandbyAction) -> Result<()> {
        let request = ApiRequest::post(RequestUri::with_name("/orc/v1/volumes/{}/standby", volume))
            .json(action)?;
        request
            .execute(&self.connections)
            .await
            .map_err(map_unknown_route)
    }
}
