//! [`Membership`] over the daemon's socket: the host's role in a cluster.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use orc_base::{Error, Kind, Result};
use orc_host::stream::Stream;
use orc_host::swarm::{
    self, AddressSpec, Cluster, InitSpec, JoinSpec, JoinTokenSpec, LocalState, Membership, Node,
    NodeSpec, QuorumReport, Rotate, Services,
};
use orc_host::volume::project_files::ProjectFiles;
use serde_json::{Value, json};

use crate::client::Client;
use crate::client::project_files::NodeFiles;
use crate::client::request::ApiRequest;
use crate::client::uri::RequestUri;
use crate::convert::{cluster, time};
use crate::wire::cluster as wire;

const NODE_UPDATE_RETRIES: usize = 5;

impl Client {
    /// Updates the cluster's settings. A non-empty `flag` is a query parameter that rotates a token or key.
    async fn update_cluster(&self, flag: &str, settings: &Value) -> Result<()> {
        let current = self.cluster().await?;
        let uri = RequestUri::new("/swarm/update").param("version", &current.version.to_string());
        ApiRequest::post(uri.flag(flag, !flag.is_empty()))
            .json(settings)?
            .execute(&self.connections)
            .await
    }
}

#[async_trait]
impl Membership for Client {
    async fn state(&self) -> Result<LocalState> {
        self.connections.state().await
    }

    async fn init(&self, spec: &InitSpec) -> Result<String> {
        ApiRequest::post(RequestUri::new("/swarm/init"))
            .json(&cluster::init_body(spec))?
            .read(&self.connections)
            .await
    }

    async fn join(&self, spec: &JoinSpec) -> Result<()> {
        ApiRequest::post(RequestUri::new("/swarm/join"))
            .json(&cluster::join_body(spec))?
            .execute(&self.connections)
            .await
    }

    async fn leave(&self, force: bool) -> Result<()> {
        ApiRequest::post(RequestUri::new("/swarm/leave").flag("force", force))
            .execute(&self.connections)
            .await
    }

    async fn cluster(&self) -> Result<Cluster> {
        let uri = RequestUri::new("/swarm").extended();
        let found: wire::Cluster = ApiRequest::get(uri).read(&self.connections).await?;
        require_extension(found.orc_cluster)
    }

    async fn rotate(&self, target: Rotate) -> Result<()> {
        let (flag, settings) = match target {
            Rotate::WorkerToken => ("rotateWorkerToken", json!({})),
            Rotate::ManagerToken => ("rotateManagerToken", json!({})),
            Rotate::UnlockKey => ("rotateManagerUnlockKey", json!({})),
            Rotate::Root => ("", json!({"CAConfig": {"ForceRotate": 1}})),
        };
        self.update_cluster(flag, &settings).await
    }

    async fn create_join_token(&self, invitation: &JoinTokenSpec) -> Result<String> {
        self.connections.create_join_token(invitation).await
    }

    async fn firewall_command(&self) -> Result<Option<String>> {
        self.connections.firewall_command().await
    }

    async fn set_heartbeat(&self, interval: Duration) -> Result<()> {
        let settings = json!({"Dispatcher": {"HeartbeatPeriod": time::nanos(Some(interval))}});
        self.update_cluster("", &settings).await
    }

    async fn update_settings(&self, settings: &swarm::ClusterSettings) -> Result<()> {
        self.update_cluster("", &cluster::settings_body(settings))
            .await
    }

    async fn unlock_key(&self) -> Result<Option<String>> {
        let request = ApiRequest::get(RequestUri::new("/swarm/unlockkey"));
        let found: wire::UnlockKey = request.read(&self.connections).await?;
        Ok(Some(found.unlock_key).filter(|key| !key.is_empty()))
    }

    async fn unlock(&self, key: &str) -> Result<()> {
        let unlock_key = key.to_owned();
        ApiRequest::post(RequestUri::new("/swarm/unlock"))
            .json(&wire::UnlockKey { unlock_key })?
            .execute(&self.connections)
            .await
    }

    async fn nodes(&self) -> Result<Vec<Node>> {
        let uri = RequestUri::new("/nodes").extended();
        let rows: Vec<wire::Node> = ApiRequest::get(uri).read(&self.connections).await?;
        rows.into_iter()
            .map(|row| require_extension(row.orc_node))
            .collect()
    }

    async fn update_node(&self, node: &str, spec: &NodeSpec) -> Result<()> {
        let read = async || {
            let nodes = self.nodes().await?;
            let found = swarm::find(&nodes, node, |node| (&node.id, &node.name));
            found
                .cloned()
                .ok_or_else(|| Error::not_found(format!("node {node} not found")))
        };
        let mut current = read().await?;
        let mut retries = 0..NODE_UPDATE_RETRIES;
        loop {
            let uri = RequestUri::with_name("/nodes/{}/update", &current.id);
            let request = ApiRequest::post(uri.param("version", &current.version.to_string()));
            let request = request.json(&cluster::node_body(spec))?;
            let error = match request.execute(&self.connections).await {
                Err(error) if error.kind() == Kind::Conflict => error,
                other => return other,
            };
            // A status report also changes the version, but is not a real conflict.
            let latest = read().await?;
            if latest.version == current.version
                || latest.spec != current.spec
                || retries.next().is_none()
            {
                return Err(error);
            }
            current = latest;
        }
    }

    async fn remove_node(&self, node: &str, force: bool) -> Result<()> {
        ApiRequest::delete(RequestUri::with_name("/nodes/{}", node).flag("force", force))
            .execute(&self.connections)
            .await
    }

    async fn forward(&self, address: SocketAddr) -> Result<SocketAddr> {
        self.connections.daemon.forward(address).await
    }

    async fn kubeconfig(&self) -> Result<String> {
        self.connections.kubeconfig().await
    }

    async fn expiring_kubeconfig(&self, lifetime: Duration) -> Result<String> {
        self.connections
            .expiring_kubeconfig(lifetime.as_secs())
            .await
    }

    async fn volumes(&self) -> Result<Arc<dyn swarm::volumes::ClusterVolumes>> {
        Ok(Arc::new(self.clone()))
    }

    async fn project_files(&self, node: &str) -> Result<Arc<dyn ProjectFiles>> {
        let (client, node) = (self.clone(), node.to_owned());
        Ok(Arc::new(NodeFiles { client, node }))
    }

    async fn adopt_image(&self, name: &str) -> Result<()> {
        self.connections.adopt_image(name).await
    }

    async fn prefetch_image(&self, name: &str, node: &str) -> Result<()> {
        self.connections.prefetch_image(name, node).await
    }

    async fn sync_images(&self, project: Option<&str>) -> Result<()> {
        self.connections.sync_images(project).await
    }

    async fn image_platform(&self, name: &str) -> Result<Option<String>> {
        self.connections.image_platform(name).await
    }

    async fn set_address(&self, spec: &AddressSpec) -> Result<std::net::SocketAddr> {
        self.connections.set_address(spec).await
    }

    async fn take_over(&self, volumes: &[String]) -> Result<Option<InitSpec>> {
        self.connections.take_over(volumes).await
    }

    async fn telemetry(&self) -> Result<Arc<dyn orc_host::telemetry::Telemetry>> {
        Ok(Arc::new(self.clone()))
    }

    async fn services(&self) -> Result<Arc<dyn Services>> {
        Ok(Arc::new(self.clone()))
    }

    async fn back_up(&self, key: &str) -> Result<Stream<Bytes>> {
        self.connections.back_up(key).await
    }

    async fn recover(&self, confirmed: bool) -> Result<QuorumReport> {
        self.connections.recover(confirmed).await
    }

    async fn restore(&self, spec: &InitSpec, key: &str, backup: Stream<Bytes>) -> Result<()> {
        let options = serde_json::to_vec(&(spec, key))?;
        let request = self.connections.restore(backup).await?;
        request
            .header(wire::RESTORE_HEADER, STANDARD.encode(options))
            .execute(&self.connections)
            .await
    }
}

/// Unwraps an extension field, which the daemon includes only when orc's client requests it.
pub(crate) fn require_extension<T>(found: Option<Box<T>>) -> Result<T> {
    match found {
        Some(found) => Ok(*found),
        None => Err(Error::internal("incomplete response from the daemon")),
    }
}
