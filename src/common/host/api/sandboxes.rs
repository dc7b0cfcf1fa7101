//! [`Sandboxes`]: the pod sandbox operations of a [`crate::Host`].

use async_trait::async_trait;
use orc_base::{Error, Result};

use crate::container::Resources;
use crate::container::sandbox::{Connection, Destination, PathType, Sandbox, SandboxSpec};

/// The namespaces that the containers of a pod share.
#[async_trait]
pub trait Sandboxes: Send + Sync {
    /// Creates a sandbox and attaches it to its networks. Fails with `Conflict` if the name is taken.
    async fn create_sandbox(&self, spec: &SandboxSpec) -> Result<Sandbox> {
        let _ = spec;
        Err(Error::unsupported("this host does not support sandboxes"))
    }

    /// Removes a sandbox by name or ID, and succeeds if it does not exist. Fails with `Conflict` while one of
    /// its containers is running. Its exited containers can still be inspected, but not started.
    async fn remove_sandbox(&self, name: &str) -> Result<()> {
        let _ = name;
        Err(Error::unsupported("this host does not support sandboxes"))
    }

    /// Replaces the limits of a sandbox. Fails with `Conflict` if it was created without any.
    async fn resize_sandbox(&self, name: &str, resources: &Resources) -> Result<()> {
        let _ = (name, resources);
        Err(Error::unsupported("this host does not support sandboxes"))
    }

    /// All sandboxes, sorted by name.
    async fn list_sandboxes(&self) -> Result<Vec<Sandbox>> {
        Ok(Vec::new())
    }

    /// Checks the file type of a host path, and creates the file for [`PathType::FileOrCreate`].
    async fn prepare_host_path(&self, path: &str, path_type: PathType) -> Result<()> {
        let _ = (path, path_type);
        Err(Error::unsupported("this host does not support sandboxes"))
    }

    /// Connects to a TCP port from inside a sandbox. Fails with `Unavailable` if nothing is listening.
    async fn connect_to_sandbox(
        &self,
        name: &str,
        to: Destination,
        port: u16,
    ) -> Result<Box<dyn Connection>> {
        let _ = (name, to, port);
        Err(Error::unsupported("this host does not support sandboxes"))
    }
}
