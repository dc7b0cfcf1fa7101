//! The transport's twin: members of one process, reached without a network.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use async_trait::async_trait;
use bytes::Bytes;
use orc_base::{Error, Result};

use crate::raft::RaftStore;
use crate::transport::{NodeId, Peer, Transport};

/// Members that can reach each other.
#[derive(Debug, Clone, Default)]
pub struct Loopback(Arc<RwLock<BTreeMap<NodeId, Reached>>>);

#[derive(Debug, Clone)]
enum Reached {
    Here(RaftStore),
    /// Without power: nobody says that it is gone.
    Silent,
}

impl Loopback {
    /// What the member `node` sends with.
    pub fn of(&self, node: NodeId) -> Arc<dyn Transport> {
        Arc::new(Way {
            from: node,
            all: self.clone(),
        })
    }

    /// Lets a member be reached.
    pub fn connect(&self, node: NodeId, store: RaftStore) {
        let mut all = self.0.write().unwrap_or_else(PoisonError::into_inner);
        all.insert(node, Reached::Here(store));
    }

    /// Lets a member be as one without power: it says nothing, and nobody who asks it ever hears anything.
    pub fn silence(&self, node: NodeId) {
        let mut all = self.0.write().unwrap_or_else(PoisonError::into_inner);
        all.insert(node, Reached::Silent);
    }

    /// Lets a member neither be reached nor reach others, whatever is under way.
    pub fn disconnect(&self, node: NodeId) {
        let mut all = self.0.write().unwrap_or_else(PoisonError::into_inner);
        all.remove(&node);
    }

    async fn find(&self, node: NodeId) -> Option<RaftStore> {
        let found = {
            let all = self.0.read().unwrap_or_else(PoisonError::into_inner);
            all.get(&node).cloned()
        };
        match found? {
            Reached::Here(store) => Some(store),
            Reached::Silent => std::future::pending().await,
        }
    }
}

struct Way {
    from: NodeId,
    all: Loopback,
}

#[async_trait]
impl Transport for Way {
    async fn call(&self, to: &Peer, message: Bytes) -> Result<Bytes> {
        let gone = |node| Error::unavailable(format!("node {node} is unreachable"));
        let here = self
            .all
            .find(self.from)
            .await
            .ok_or_else(|| gone(self.from))?;
        drop(here);
        let there = self.all.find(to.node).await.ok_or_else(|| gone(to.node))?;
        let answer = there.receive(self.from, message).await;
        let (to_there, to_here) = (self.all.find(to.node).await, self.all.find(self.from).await);
        match to_there.is_some() && to_here.is_some() {
            true => Ok(answer),
            false => Err(Error::timeout(format!(
                "the response from node {} was lost",
                to.node
            ))),
        }
    }
}
