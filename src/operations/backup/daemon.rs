//! The parts of the daemon that backups use.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use orc_base::{Clock, Error, Name, Result};
use orc_host::Host;
use orc_host::swarm::{LocalNode, LocalState, Membership};
use orc_kube::Objects;

type ClusterObjects = Box<dyn Fn() -> BoxFuture<'static, Result<Arc<dyn Objects>>> + Send + Sync>;

type History = Box<dyn Fn(Name) -> BoxFuture<'static, Result<serde_json::Value>> + Send + Sync>;

pub struct Daemon {
    pub host: Arc<dyn Host>,
    pub membership: Arc<dyn Membership>,
    /// Returns the cluster's API, which changes with the node's role.
    pub objects: ClusterObjects,
    /// Returns this host's stored record of a project.
    pub history: History,
    pub clock: Arc<dyn Clock>,
}

impl Daemon {
    /// Fails unless this node is a running manager.
    pub(crate) async fn manager(&self) -> Result<LocalNode> {
        match self.membership.state().await? {
            LocalState::Active(node) if node.is_manager => Ok(node),
            _ => Err(Error::unavailable("this node is not a swarm manager")),
        }
    }
}
