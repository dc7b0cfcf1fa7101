//! [`Networks`], a part of [`crate::Host`].

use async_trait::async_trait;
use orc_base::Result;

use crate::network::{EndpointSpec, Network, NetworkSpec};

/// Networks, and the endpoints of containers on them.
#[async_trait]
pub trait Networks: Send + Sync {
    /// Makes a network and returns its id. `Conflict` when the name is taken.
    async fn create_network(&self, spec: &NetworkSpec) -> Result<String>;

    /// Removes a network that no container uses.
    async fn remove_network(&self, name: &str) -> Result<()>;

    /// One network with the endpoints on it.
    async fn inspect_network(&self, name: &str) -> Result<Network>;

    /// All networks, in order of name.
    async fn list_networks(&self) -> Result<Vec<Network>>;

    /// Joins a container to one more network, at once when it runs.
    async fn connect_network(&self, container: &str, endpoint: &EndpointSpec) -> Result<()>;

    /// Takes a container off a network.
    async fn disconnect_network(&self, network: &str, container: &str, force: bool) -> Result<()>;
}
