//! The [`Membership`] of a daemon that has swarm mode disabled.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orc_base::{Error, Result};
use orc_host::swarm::{
    Cluster, InitSpec, JoinSpec, LocalState, Membership, Node, NodeSpec, Rotate, Services,
};

/// Rejects every cluster operation, with Docker's error messages where they exist.
#[derive(Debug, Clone, Copy, Default)]
pub struct Standalone;

fn not_a_manager<T>() -> Result<T> {
    Err(Error::unavailable(
        "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect this node to swarm and try again.",
    ))
}

fn swarm_disabled<T>() -> Result<T> {
    Err(Error::unsupported(
        "swarm mode is disabled on this daemon: restart it with swarm mode enabled",
    ))
}

#[async_trait]
impl Membership for Standalone {
    async fn state(&self) -> Result<LocalState> {
        Ok(LocalState::Inactive)
    }

    async fn init(&self, _: &InitSpec) -> Result<String> {
        swarm_disabled()
    }

    async fn join(&self, _: &JoinSpec) -> Result<()> {
        swarm_disabled()
    }

    async fn leave(&self, _: bool) -> Result<()> {
        Err(Error::unavailable("This node is not part of a swarm"))
    }

    async fn cluster(&self) -> Result<Cluster> {
        not_a_manager()
    }

    async fn rotate(&self, _: Rotate) -> Result<()> {
        not_a_manager()
    }

    async fn set_heartbeat(&self, _: Duration) -> Result<()> {
        not_a_manager()
    }

    async fn nodes(&self) -> Result<Vec<Node>> {
        not_a_manager()
    }

    async fn update_node(&self, _: &str, _: &NodeSpec) -> Result<()> {
        not_a_manager()
    }

    async fn remove_node(&self, _: &str, _: bool) -> Result<()> {
        not_a_manager()
    }

    async fn kubeconfig(&self) -> Result<String> {
        not_a_manager()
    }

    async fn services(&self) -> Result<Arc<dyn Services>> {
        not_a_manager()
    }
}
