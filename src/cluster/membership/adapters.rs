//! Adapters that every node uses to connect the agent and the node client to the API and to other nodes.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::StreamExt as _;
use orc_apiserver::node_rpc::{AddressResolver, NodeClient};
use orc_base::{Context as _, Error, Result};
use orc_docker_api::client::Dial;
use orc_engine::Engine;
use orc_host::container::sandbox::Connection;
use orc_host::stream::{Bytes, Stream};
use orc_identity::Svid;
use orc_kube::annotation::or_warn;
use orc_kube::kinds::NODE;
use orc_kube::node_keys;
use orc_kube::pki::identity::{NodeIdentity, Role};
use orc_kube::pki::workload::SigningRequest;
use orc_kube::remote::{Member, RemoteObjects};
use orc_kube::withdrawal::Withdrawal;
use orc_kube::{Object, Objects, Target};
use orc_kubelet::Peers;

use crate::record::Identity;
use crate::withdrawal_client::WithdrawalClient;

/// How many of its blobs a node names when it requests an image. It is sent any others again.
const MAX_LISTED_BLOBS: usize = 10_000;

/// The address of a node's daemon. A Node that was only created through the API has none.
pub(crate) fn address(node: &Object) -> Option<SocketAddr> {
    or_warn(node_keys::ADDRESS.get(node))
}

/// Resolves a node name to the address in its Node object.
pub(crate) struct NodeResolver(pub(crate) Arc<dyn Objects>, pub(crate) Arc<Identity>);

#[async_trait]
impl AddressResolver for NodeResolver {
    async fn resolve(&self, node: &str) -> Result<SocketAddr> {
        if node == self.1.record().node {
            return Ok(self.1.local_address());
        }
        let found = self.0.get(&Target::new(&NODE, "", node), "0").await?;
        address(&found).ok_or_else(|| Error::unavailable("the node's address is unknown"))
    }
}

/// Dials the daemon of another node from a manager.
pub(crate) struct RemoteDaemon {
    pub(crate) node_client: NodeClient,
    pub(crate) node: String,
}

#[async_trait]
impl Dial for RemoteDaemon {
    async fn dial(&self) -> Result<Box<dyn Connection>> {
        Ok(Box::new(self.node_client.daemon(&self.node).await?))
    }
}

impl fmt::Display for RemoteDaemon {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {}", self.node)
    }
}

/// The agent's access to other nodes and to the managers.
pub(crate) struct AgentPeers {
    pub(crate) node_client: NodeClient,
    pub(crate) api: Arc<RemoteObjects>,
    pub(crate) withdrawals: WithdrawalClient,
    pub(crate) engine: Arc<Engine>,
}

#[async_trait]
impl Peers for AgentPeers {
    async fn image(&self, node: &str, name: &str) -> Result<Stream<Bytes>> {
        // The peer leaves these blobs out, so they must not be collected before the archive is loaded.
        let ingest = self.engine.image_store().begin_ingest();
        let present = self.engine.image_store().image_blobs();
        let present = present
            .iter()
            .take(MAX_LISTED_BLOBS)
            .map(ToString::to_string)
            .collect();
        let tar = self.node_client.image(node, name, present).await?;
        Ok(tar.inspect(move |_| ingest.mark_finished()).boxed())
    }

    async fn image_referral(&self, node: &str, name: &str) -> Result<Option<String>> {
        self.node_client.image_referral(node, name).await
    }

    async fn confirm_withdrawal(&self, withdrawal: &Withdrawal) -> Result<()> {
        self.withdrawals.confirm(withdrawal).await
    }

    async fn identity(&self, request: &SigningRequest) -> Result<Svid> {
        self.api.request_identity(request).await
    }

    async fn token(&self, namespace: &str, account: &str, request: Object) -> Result<Object> {
        Ok(self.api.request_token(namespace, account, &request).await?)
    }
}

/// The API client's endpoints: this node first, then the other managers in a per-node order that spreads the
/// load across them.
pub(crate) fn api_endpoints(identity: &Identity) -> Result<Vec<Member>> {
    let record = identity.record();
    let mut managers = identity.managers();
    managers.sort_by_cached_key(|manager| {
        let rank = orc_swarm::id::from_uid(&format!("{} {}", record.node, manager.node));
        (manager.node != record.node, rank)
    });
    let members = managers.into_iter().map(|manager| {
        let node = NodeIdentity::new(record.cluster(), &manager.node, Role::Manager)?;
        Ok(Member {
            address: manager.address,
            name: node
                .tls_name()
                .context(|| format!("build the TLS server name of manager {}", manager.node))?,
        })
    });
    members.collect()
}

/// How long a manager may be unresponsive before the client fails over. It is short enough that the node is
/// not marked down in the meantime.
pub(crate) fn failover_timeout(heartbeat: Duration) -> Duration {
    heartbeat * 3 / 2
}
