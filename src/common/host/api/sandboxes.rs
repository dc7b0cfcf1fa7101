//! [`Sandboxes`]: the pod sandbox operations of a [`crate::Host`].

use async_trait::async_trait;
use orc_base::{Error, Result};

use crate::container::Resources;
use crate::container::sandbox::{
    Connection, Destination, LayerSource, PathType, Sandbox, SandboxSpec,
};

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

    /// Takes the writable layer from a stopped container that is about to be removed, and keeps it as `name`.
    /// Does nothing if the layer was already taken.
    async fn keep_layer(&self, container: &str, name: &str) -> Result<()> {
        let _ = (container, name);
        Ok(())
    }

    /// Gives a container that has not started yet another writable layer, if that exists.
    async fn inherit_layer(&self, container: &str, from: LayerSource<'_>) -> Result<()> {
        let _ = (container, from);
        Ok(())
    }

    /// The names of the kept layers.
    async fn kept_layers(&self) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Removes a kept layer, and succeeds if it does not exist.
    async fn remove_kept_layer(&self, name: &str) -> Result<()> {
        let _ = name;
        Ok(())
    }

    /// Connects to a TCP port of a running container, as a process inside it could.
    async fn connect_to_container(&self, name: &str, port: u16) -> Result<Box<dyn Connection>> {
        let _ = (name, port);
        Err(Error::unsupported("this host does not forward ports"))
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
