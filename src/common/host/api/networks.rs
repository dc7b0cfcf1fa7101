//! [`Networks`]: the network operations of a [`crate::Host`].

use async_trait::async_trait;
use orc_base::Result;

use crate::network::{EndpointSpec, Network, NetworkSpec};

/// Networks, and the endpoints of containers on them.
#[async_trait]
pub trait Networks: Send + Sync {
    /// Creates a network and returns its ID. Fails with `Conflict` if the name is taken.
    async fn create_network(&self, spec: &NetworkSpec) -> Result<String>;

    /// Removes a network that no container uses.
    async fn remove_network(&self, name: &str) -> Result<()>;

    /// One network with its endpoints.
    async fn inspect_network(&self, name: &str) -> Result<Network>;

    /// All networks, sorted by name.
    async fn list_networks(&self) -> Result<Vec<Network>>;

    /// Connects a container to an additional network, immediately if it is running.
    async fn connect_network(&self, container: &str, endpoint: &EndpointSpec) -> Result<()>;

    async fn disconnect_network(&self, network: &str, container: &str, force: bool) -> Result<()>;
}
