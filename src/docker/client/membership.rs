//! The machine's part in a cluster, as the daemon has it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use orc_base::{Error, Kind, Result};
use orc_host::project_files::ProjectFiles;
use orc_host::stream::Stream;
use orc_host::swarm::{
    self, Cluster, InitSpec, Invitation, JoinSpec, LocalState, Membership, Node, NodeSpec, Rotate,
    Services, Survivors,
};
use serde_json::{Value, json};

use crate::client::Client;
use crate::client::address::Address;
use crate::client::project_files::NodeFiles;
use crate::client::request::Ask;
use crate::client::storage::outdated;
use crate::convert::{cluster, time};
use crate::wire::cluster as wire;

const NODE_UPDATE_RETRIES: usize = 5;

impl Client {
    /// Changes settings; a flag rotates a token.
    async fn update_cluster(&self, flag: &str, settings: &Value) -> Result<()> {
        let held = self.cluster().await?;
        let address = Address::new("/swarm/update").with("version", &held.version.to_string());
        Ask::post(address.flag(flag, !flag.is_empty()))
            .json(settings)?
            .done(&self.connections)
            .await
    }
}

#[async_trait]
impl Membership for Client {
    async fn state(&self) -> Result<LocalState> {
        Ask::get(Address::new("/orc/cluster"))
            .read(&self.connections)
            .await
    }

    async fn init(&self, spec: &InitSpec) -> Result<String> {
        Ask::post(Address::new("/swarm/init"))
            .json(&cluster::init_body(spec))?
            .read(&self.connections)
            .await
    }

    async fn join(&self, spec: &JoinSpec) -> Result<()> {
        Ask::post(Address::new("/swarm/join"))
            .json(&cluster::join_body(spec))?
            .done(&self.connections)
            .await
    }

    async fn leave(&self, force: bool) -> Result<()> {
        Ask::post(Address::new("/swarm/leave").flag("force", force))
            .done(&self.connections)
            .await
    }

    async fn cluster(&self) -> Result<Cluster> {
        let address = Address::new("/swarm").extended();
        let found: wire::Cluster = Ask::get(address).read(&self.connections).await?;
        whole(found.orc_cluster)
    }

    async fn rotate(&self, what: Rotate) -> Result<()> {
        let (flag, settings) = match what {
            Rotate::WorkerToken => ("rotateWorkerToken", json!({})),
            Rotate::ManagerToken => ("rotateManagerToken", json!({})),
            Rotate::UnlockKey => ("rotateManagerUnlockKey", json!({})),
            Rotate::Root => ("", json!({"CAConfig": {"ForceRotate": 1}})),
        };
        self.update_cluster(flag, &settings).await
    }

    async fn invite(&self, invitation: &Invitation) -> Result<String> {
        Ask::post(Address::new("/orc/cluster/invite"))
            .json(invitation)?
            .read(&self.connections)
            .await
    }

    async fn set_heartbeat(&self, every: Duration) -> Result<()> {
        let settings = json!({"Dispatcher": {"HeartbeatPeriod": time::nanos(Some(every))}});
        self.update_cluster("", &settings).await
    }

    async fn update_settings(&self, settings: &swarm::ClusterSettings) -> Result<()> {
        self.update_cluster("", &cluster::settings_body(settings))
            .await
    }

    async fn unlock_key(&self) -> Result<Option<String>> {
        let ask = Ask::get(Address::new("/swarm/unlockkey"));
        let found: wire::UnlockKey = ask.read(&self.connections).await?;
        Ok(Some(found.unlock_key).filter(|key| !key.is_empty()))
    }

    async fn unlock(&self, key: &str) -> Result<()> {
        let unlock_key = key.to_owned();
        Ask::post(Address::new("/swarm/unlock"))
            .json(&wire::UnlockKey { unlock_key })?
            .done(&self.connections)
            .await
    }

    async fn nodes(&self) -> Result<Vec<Node>> {
        let address = Address::new("/nodes").extended();
        let rows: Vec<wire::Node> = Ask::get(address).read(&self.connections).await?;
        rows.into_iter().map(|row| whole(row.orc_node)).collect()
    }

    async fn update_node(&self, node: &str, spec: &NodeSpec) -> Result<()> {
        let read = async || {
            let nodes = self.nodes().await?;
            let found = swarm::find(&nodes, node, |node| (&node.id, &node.name));
            found
                .cloned()
                .ok_or_else(|| Error::not_found(format!("node {node} not found")))
        };
        let mut held = read().await?;
        let mut retries = 0..NODE_UPDATE_RETRIES;
        loop {
            let address = Address::of("/nodes/{}/update", &held.id);
            let ask = Ask::post(address.with("version", &held.version.to_string()));
            let ask = ask.json(&cluster::node_body(spec))?;
            let error = match ask.done(&self.connections).await {
                Err(error) if error.kind() == Kind::Conflict => error,
                other => return other,
            };
            // A status report changes the version too, and is no conflict.
            let now = read().await?;
            if now.version == held.version || now.spec != held.spec || retries.next().is_none() {
                return Err(error);
            }
            held = now;
        }
    }

    async fn remove_node(&self, node: &str, force: bool) -> Result<()> {
        Ask::delete(Address::of("/nodes/{}", node).flag("force", force))
            .done(&self.connections)
            .await
    }

    async fn forward(&self, address: SocketAddr) -> Result<SocketAddr> {
        self.connections.daemon.forward(address).await
    }

    async fn kubeconfig(&self) -> Result<String> {
        let ask = Ask::get(Address::new("/orc/cluster/kubeconfig"));
        let answer = ask.answer(&self.connections).await?;
        String::from_utf8(answer.body().to_vec())
            .map_err(|_| Error::internal("the kubeconfig from the daemon is not valid UTF-8"))
    }

    async fn expiring_kubeconfig(&self, life: Duration) -> Result<String> {
        let address =
            Address::new("/orc/v1/cluster/kubeconfig").with("seconds", &life.as_secs().to_string());
        let config: Value = Ask::post(address)
            .read(&self.connections)
            .await
            .map_err(outdated)?;
        Ok(config.to_string())
    }

    async fn volumes(&self) -> Result<Arc<dyn swarm::volumes::ClusterVolumes>> {
        Ok(Arc::new(self.clone()))
    }

    async fn project_files(&self, node: &str) -> Result<Arc<dyn ProjectFiles>> {
        let (client, node) = (self.clone(), node.to_owned());
        Ok(Arc::new(NodeFiles { client, node }))
    }

    async fn adopt_image(&self, name: &str) -> Result<()> {
        let ask = Ask::post(Address::new("/orc/v1/cluster/images/adopt").with("name", name));
        ask.done(&self.connections)
            .await
            .map_err(crate::client::storage::outdated)
    }

    async fn sync_images(&self) -> Result<()> {
        let ask = Ask::post(Address::new("/orc/v1/cluster/images/sync"));
        ask.done(&self.connections)
            .await
            .map_err(crate::client::storage::outdated)
    }

    async fn image_platform(&self, name: &str) -> Result<Option<String>> {
        let ask = Ask::get(Address::new("/orc/v1/cluster/images/platform").with("name", name));
        ask.read(&self.connections).await.map_err(outdated)
    }

    async fn set_address(&self, spec: &InitSpec) -> Result<std::net::SocketAddr> {
        let ask = Ask::post(Address::new("/orc/v1/cluster/address")).json(spec)?;
        ask.read(&self.connections).await.map_err(outdated)
    }

    async fn telemetry(&self) -> Result<Arc<dyn orc_host::telemetry::Telemetry>> {
        Ok(Arc::new(self.clone()))
    }

    async fn services(&self) -> Result<Arc<dyn Services>> {
        Ok(Arc::new(self.clone()))
    }

    async fn back_up(&self, key: &str) -> Result<Stream<Bytes>> {
        Ask::post(Address::new("/orc/cluster/backup"))
            .json(&json!({ "key": key }))?
            .bytes(&self.connections)
            .await
    }

    async fn recover(&self, meant: bool) -> Result<Survivors> {
        Ask::post(Address::new("/orc/cluster/recover").flag("meant", meant))
            .read(&self.connections)
            .await
    }

    async fn restore(&self, spec: &InitSpec, key: &str, backup: Stream<Bytes>) -> Result<()> {
        let wanted = serde_json::to_vec(&(spec, key))?;
        Ask::post(Address::new("/orc/cluster/restore"))
            .tar(backup)
            .header(wire::RESTORE, STANDARD.encode(wanted))
            .done(&self.connections)
            .await
    }
}

/// What only orc's client asks for.
pub(crate) fn whole<T>(found: Option<Box<T>>) -> Result<T> {
    match found {
        Some(found) => Ok(*found),
        None => Err(Error::internal("incomplete response from the daemon")),
    }
}
