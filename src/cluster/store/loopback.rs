//! An in-process fake of the transport, for tests.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use orc_base::{Error, Result};
use parking_lot::RwLock;

use crate::raft::RaftStore;
use crate::transport::{NodeId, Peer, Transport};

/// A simulated network of members.
#[derive(Debug, Clone, Default)]
pub struct Loopback(Arc<RwLock<BTreeMap<NodeId, Endpoint>>>);

#[derive(Debug, Clone)]
enum Endpoint {
    Online(RaftStore),
    /// Calls hang without an error, as after a power failure.
    Unresponsive,
}

impl Loopback {
    /// Returns the transport for member `node`.
    pub fn transport(&self, node: NodeId) -> Arc<dyn Transport> {
        Arc::new(LoopbackTransport {
            from: node,
            network: self.clone(),
        })
    }

    /// Makes a member reachable.
    pub fn connect(&self, node: NodeId, store: RaftStore) {
        let mut endpoints = self.0.write();
        endpoints.insert(node, Endpoint::Online(store));
    }

    /// Simulates a power failure: calls to and from the member never complete.
    pub fn blackhole(&self, node: NodeId) {
        let mut endpoints = self.0.write();
        endpoints.insert(node, Endpoint::Unresponsive);
    }

    /// Disconnects a member in both directions. Calls in flight fail too.
    pub fn disconnect(&self, node: NodeId) {
        let mut endpoints = self.0.write();
        endpoints.remove(&node);
    }

    async fn find(&self, node: NodeId) -> Option<RaftStore> {
        let found = {
            let endpoints = self.0.read();
            endpoints.get(&node).cloned()
        };
        match found? {
            Endpoint::Online(store) => Some(store),
            Endpoint::Unresponsive => std::future::pending().await,
        }
    }
}

struct LoopbackTransport {
    from: NodeId,
    network: Loopback,
}

#[async_trait]
impl Transport for LoopbackTransport {
    async fn call(&self, to: &Peer, message: Bytes) -> Result<Bytes> {
        let unreachable = |node| Error::unavailable(format!("node {node} is unreachable"));
        let sender = self
            .network
            .find(self.from)
            .await
            .ok_or_else(|| unreachable(self.from))?;
        drop(sender);
        let receiver = self
            .network
            .find(to.node)
            .await
            .ok_or_else(|| unreachable(to.node))?;
        let response = receiver.receive(self.from, message).await;
        let (receiver_after, sender_after) = (
            self.network.find(to.node).await,
            self.network.find(self.from).await,
        );
        match receiver_after.is_some() && sender_after.is_some() {
            true => Ok(response),
            false => Err(Error::timeout(format!(
                "the response from node {} was lost",
                to.node
            ))),
        }
    }
}
