//! A manager's clients for the daemons of the other nodes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use orc_apiserver::node_rpc::NodeClient;
use orc_base::{Error, Result};
use orc_docker_api::Client;
use orc_kube::kinds::NODE;
use orc_kube::{ListOptions, Object, ObjectKind, Objects, Scope};

use crate::adapters::RemoteDaemon;

/// Long enough for the probes of a network trace.
const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone)]
pub(crate) struct Peers {
    /// This node's name.
    pub(crate) local_node: String,
    pub(crate) objects: Arc<dyn Objects>,
    pub(crate) node_client: NodeClient,
}

impl Peers {
    pub(crate) fn client(&self, node: &str) -> Client {
        Client::with_dialer(RemoteDaemon {
            node_client: self.node_client.clone(),
            node: node.to_owned(),
        })
    }

    /// Reads this manager's local copy of the store, which needs no quorum.
    pub(crate) async fn list(
        &self,
        kind: &'static ObjectKind,
        namespace: &str,
    ) -> Result<Vec<Object>> {
        let options = ListOptions {
            version: "0".into(),
            ..ListOptions::default()
        };
        Ok(self
            .objects
            .list(&Scope::namespaced(kind, namespace), &options)
            .await?
            .items)
    }

    /// Each other node with its daemon, or with an error if it is known to be down.
    pub(crate) async fn other_nodes(&self) -> Result<Vec<(String, Result<Client>)>> {
        let nodes = self.list(&NODE, "").await?;
        let others = nodes.iter().filter(|node| node.name() != self.local_node);
        let connect = |node: &Object| {
            if is_down(node) {
                return Err(Error::unavailable("the node is down"));
            }
            Ok(self.client(node.name()))
        };
        Ok(others
            .map(|node| (node.name().to_owned(), connect(node)))
            .collect())
    }

    /// Sends a request to all other nodes concurrently.
    pub(crate) async fn query_all<T, F>(
        &self,
        send: impl Fn(Client) -> F,
    ) -> Result<Vec<(String, Result<T>)>>
    where
        F: Future<Output = Result<T>>,
    {
        let requests = self.other_nodes().await?.into_iter().map(|(node, client)| {
            let request = client.map(&send);
            async move { (node, async { with_timeout(request?).await }.await) }
        });
        Ok(join_all(requests).await)
    }
}

pub(crate) fn is_down(node: &Object) -> bool {
    let mut conditions = node.list(&["status", "conditions"]).iter();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "Unknown")
}

pub(crate) async fn with_timeout<T>(request: impl Future<Output = Result<T>>) -> Result<T> {
    let on_timeout = |_| Error::timeout(format!("no response within {}s", TIMEOUT.as_secs()));
    tokio::time::timeout(TIMEOUT, request)
        .await
        .map_err(on_timeout)?
}
