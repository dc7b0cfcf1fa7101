//! A manager together with its client for other nodes, and the leader's periodic calls to them.
//!
//! The leader announces the managers' addresses to disconnected workers.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use orc_apiserver::node_rpc::NodeClient;
use orc_apiserver::{announce, join};
use orc_base::Result;
use orc_docker_api::Client;
use orc_kube::kinds::NODE;
use orc_kube::node_keys;
use orc_kube::pki::identity::{NodeIdentity, Role};
use orc_kube::{ListOptions, Object, Objects, Scope};

use crate::adapters::{RemoteDaemon, address};
use crate::manager::Manager;
use crate::node_watch::is_ready;
use crate::record::Identity;

pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(crate) struct ManagerContext {
    pub(crate) manager: Manager,
    pub(crate) identity: Arc<Identity>,
    pub(crate) node_client: NodeClient,
}

impl ManagerContext {
    pub(crate) fn daemon_connector(&self) -> orc_volumes::Connect {
        let node_client = self.node_client.clone();
        Arc::new(move |node| {
            let (node_client, node) = (node_client.clone(), node.to_owned());
            Arc::new(Client::with_dialer(RemoteDaemon { node_client, node }))
        })
    }

    /// With `has_moved`, announces the managers to all workers, including those that still appear ready.
    pub(crate) async fn poll_nodes(&self, has_moved: bool) -> Result<()> {
        let nodes = self
            .manager
            .objects
            .list(&Scope::all(&NODE), &ListOptions::default())
            .await?;
        let unaware = nodes.items.iter();
        let unaware = unaware.filter(|node| has_moved || !is_ready(node));
        let requests = unaware.map(async |node| {
            let request = self.announce(node);
            if let Ok(Err(error)) = tokio::time::timeout(POLL_INTERVAL, request).await {
                tracing::debug!(node = node.name(), %error, "cannot reach a node");
            }
        });
        join_all(requests).await;
        Ok(())
    }

    async fn announce(&self, node: &Object) -> Result<()> {
        let Some(address) = address(node).filter(|_| node.label(node_keys::MANAGER).is_none())
        else {
            return Ok(());
        };
        let members = self.manager.members.nodes().await?.into_iter();
        let managers = members.filter(|(_, record)| record.role == Role::Manager);
        let managers = Vec::from_iter(managers.map(|(node, record)| join::Manager {
            node,
            address: record.address,
        }));
        let worker =
            NodeIdentity::new(self.identity.record().cluster(), node.name(), Role::Worker)?;
        announce::send(self.identity.announce_tls()?, &worker, address, &managers).await
    }
}
