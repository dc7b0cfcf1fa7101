//! A machine outside of any cluster, which cannot be in one.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orc_base::{Error, Result};
use orc_host::swarm::{
    Cluster, InitSpec, JoinSpec, LocalState, Membership, Node, NodeSpec, Rotate, Services,
};

/// The membership of a machine that has none. What needs a cluster is refused in Docker's words.
#[derive(Debug, Clone, Copy, Default)]
pub struct Alone;

fn no_manager<T>() -> Result<T> {
    Err(Error::unavailable(
        "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect this node to swarm and try again.",
    ))
}

fn never<T>() -> Result<T> {
    Err(Error::unsupported(
        "swarm mode is disabled on this daemon: restart it with swarm mode enabled",
    ))
}

#[async_trait]
impl Membership for Alone {
    async fn state(&self) -> Result<LocalState> {
        Ok(LocalState::Inactive)
    }

    async fn init(&self, _: &InitSpec) -> Result<String> {
        never()
    }

    async fn join(&self, _: &JoinSpec) -> Result<()> {
        never()
    }

    async fn leave(&self, _: bool) -> Result<()> {
        Err(Error::unavailable("This node is not part of a swarm"))
    }

    async fn cluster(&self) -> Result<Cluster> {
        no_manager()
    }

    async fn rotate(&self, _: Rotate) -> Result<()> {
        no_manager()
    }

    async fn set_heartbeat(&self, _: Duration) -> Result<()> {
        no_manager()
    }

    async fn nodes(&self) -> Result<Vec<Node>> {
        no_manager()
    }

    async fn update_node(&self, _: &str, _: &NodeSpec) -> Result<()> {
        no_manager()
    }

    async fn remove_node(&self, _: &str, _: bool) -> Result<()> {
        no_manager()
    }

    async fn kubeconfig(&self) -> Result<String> {
        no_manager()
    }

    async fn services(&self) -> Result<Arc<dyn Services>> {
        no_manager()
    }
}
