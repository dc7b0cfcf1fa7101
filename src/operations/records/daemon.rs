//! The parts of the daemon that its services use.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use orc_base::{Clock, Error, Name, Result};
use orc_host::Host;
use orc_host::stream::Stream;
use orc_host::swarm::{LocalNode, LocalState, Membership};
use orc_kube::Objects;

const LEADER_TIMEOUT: Duration = Duration::from_secs(10);

type ClusterObjects = Box<dyn Fn() -> BoxFuture<'static, Result<Arc<dyn Objects>>> + Send + Sync>;

type ProjectLock = Box<dyn Fn(&Name) -> Stream<bool> + Send + Sync>;

pub struct Daemon {
    pub host: Arc<dyn Host>,
    pub membership: Arc<dyn Membership>,
    /// Returns the cluster's API, which changes with the node's role.
    pub objects: ClusterObjects,
    /// See [`crate::Copies::lock`].
    pub lock_project: ProjectLock,
    pub clock: Arc<dyn Clock>,
    pub data_root: PathBuf,
    pub socket: PathBuf,
}

impl Daemon {
    /// Whether this manager leads its cluster.
    pub async fn is_leader(&self) -> Result<bool> {
        let local = self.manager().await?.name;
        let nodes = tokio::time::timeout(LEADER_TIMEOUT, self.membership.nodes()).await;
        let nodes = nodes.unwrap_or(Ok(Vec::new()))?;
        Ok(nodes.iter().any(|node| {
            node.name == local
                && node
                    .manager
                    .as_ref()
                    .is_some_and(|manager| manager.is_leader)
        }))
    }

    /// The engine that has a container or task.
    pub async fn host_of(&self, container: &str, on_cluster: bool) -> Result<Arc<dyn Host>> {
        let other = if on_cluster {
            self.membership.host_running(container).await?
        } else {
            None
        };
        Ok(other.unwrap_or_else(|| self.host.clone()))
    }

    /// Fails unless this node is a running manager.
    pub async fn manager(&self) -> Result<LocalNode> {
        match self.membership.state().await? {
            LocalState::Active(node) if node.is_manager => Ok(node),
            _ => Err(Error::unavailable("this node is not a swarm manager")),
        }
    }
}
