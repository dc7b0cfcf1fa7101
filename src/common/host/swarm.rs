//! The cluster API in Docker Swarm's terms: plain data types and two traits.
//!
//! [`Membership`] manages a host's participation in a cluster, and [`Services`] manages workloads. The daemon
//! implements both on top of the cluster's objects, and the Docker API client implements them over a socket.
//! Internally a service is a Deployment, DaemonSet or Job with its Services, but this module does not depend
//! on that.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orc_base::{Error, Result};
use serde::{Deserialize, Serialize};

use crate::Host;

pub use crate::network::cluster::STACK;
use crate::network::{Network, NetworkSpec};
use crate::stream::{Bytes, LogOptions, Stream};

pub mod autoscale;
pub mod claims;
mod manager_address;
mod nodes;
pub mod series;
mod service;
pub mod slot_volumes;
mod source;
pub mod standby;
mod task;
pub mod volumes;

pub use manager_address::ManagerAddress;
pub use nodes::{
    AddressSpec, Availability, Cluster, ClusterSettings, InitSpec, JoinSpec, LocalNode, LocalState,
    ManagerStatus, Node, NodeSpec, NodeState, Rotate, parse_address,
};
pub use service::{
    CreatedService, FailureAction, PortFamily, Resolution, Service, ServiceMode, ServicePort,
    ServiceSpec, UPDATE_BLOCKED_PREFIX, UpdatePolicy, UpdateState, UpdateStatus, allowed_failures,
};
pub use source::{Source, SourceFile, SourceKind, SourceSpec, is_template_driver};
pub use task::{Hooks, Sidecar, Task, TaskLogLine, TaskSpec, TaskState, Verbatim};

/// The port on which cluster members listen, which also serves kubectl.
pub const PORT: u16 = 2377;
/// Docker's label on a stack service that records the image as written in the Compose file.
pub const STACK_IMAGE: &str = "com.docker.stack.image";
/// Label set to `true` on a service deployed by `orc up`. Where single-host Compose and Swarm differ, such a
/// service follows single-host Compose.
pub const COMPOSE: &str = "orc.dev/compose";
/// The label of a stopped service whose next tasks get the writable layers of the last ones.
pub const KEEPS_LAYERS: &str = "orc.dev/keeps-layers";
/// The label of a service that is the only writer of data which other nodes can reach. Its tasks count as
/// `orc.dev/at-most-one`, but this label is not in the pod template, so changing it replaces no task.
pub const ONE_WRITER: &str = "orc.dev/one-writer";
/// The only template driver of secrets and configs.
pub const TEMPLATE_DRIVER: &str = "golang";

/// Manages a host's cluster membership and, on a manager, the cluster itself.
#[async_trait]
pub trait Membership: Send + Sync {
    /// Returns the local node's membership state.
    async fn state(&self) -> Result<LocalState>;

    /// Creates a cluster with this host as its only manager and returns the node ID. `Unavailable` if the
    /// host is already in a cluster.
    async fn init(&self, spec: &InitSpec) -> Result<String>;

    /// Joins a cluster. `Unavailable` if the host is already in one, `Denied` if the token is invalid.
    async fn join(&self, spec: &JoinSpec) -> Result<()>;

    /// Leaves the cluster. `Unavailable` on a manager unless `force` is set.
    async fn leave(&self, force: bool) -> Result<()>;

    /// Inspects the cluster. This and the following methods fail with `Unavailable` unless this host is a
    /// manager.
    async fn cluster(&self) -> Result<Cluster>;

    /// Rotates a join token, the root certificate or the unlock key.
    async fn rotate(&self, target: Rotate) -> Result<()>;

    /// Creates an additional join token with its own role, lifetime and use limit.
    async fn create_join_token(&self, spec: &JoinTokenSpec) -> Result<String> {
        let _ = spec;
        unsupported()
    }

    /// The command that opens this node's cluster port to the address `CLIENT`, if the host's firewall denies
    /// by default.
    async fn firewall_command(&self) -> Result<Option<String>> {
        unsupported()
    }

    /// Sets the node heartbeat interval. A node that misses several heartbeats is marked down, and its tasks
    /// are rescheduled.
    async fn set_heartbeat(&self, interval: Duration) -> Result<()>;

    /// Changes the specified settings and keeps the others.
    async fn update_settings(&self, settings: &ClusterSettings) -> Result<()> {
        let _ = settings;
        unsupported()
    }

    /// The key that managers need after a restart; `None` without autolock.
    async fn unlock_key(&self) -> Result<Option<String>> {
        self.cluster().await.map(|_| None)
    }

    /// Starts a locked manager. `Conflict` if it is not locked, `Invalid` for a malformed key.
    async fn unlock(&self, key: &str) -> Result<()> {
        let _ = key;
        self.cluster().await?;
        Err(Error::conflict("swarm is not locked"))
    }

    /// Lists all nodes, sorted by name.
    async fn nodes(&self) -> Result<Vec<Node>>;

    /// Updates a node, identified by name or ID.
    async fn update_node(&self, node: &str, spec: &NodeSpec) -> Result<()>;

    /// Removes a node from the cluster. `Invalid` if it is not down, unless `force` is set.
    async fn remove_node(&self, node: &str, force: bool) -> Result<()>;

    /// Returns an administrator kubeconfig, as JSON (which is valid YAML).
    async fn kubeconfig(&self) -> Result<String>;

    /// Like [`Self::kubeconfig`], but the certificate expires after `lifetime`, and is revocable if the cluster
    /// can record it.
    async fn expiring_kubeconfig(&self, lifetime: Duration) -> Result<String> {
        let _ = lifetime;
        unsupported()
    }

    /// Returns a local address that forwards to `address` as seen from the host, such as the server in its
    /// kubeconfig. `Unsupported` if there is none.
    async fn forward(&self, address: SocketAddr) -> Result<SocketAddr> {
        Ok(address)
    }

    /// Returns the cluster's workload API.
    async fn services(&self) -> Result<Arc<dyn Services>>;

    /// Returns the cluster's volume API.
    async fn volumes(&self) -> Result<Arc<dyn volumes::ClusterVolumes>> {
        unsupported()
    }

    /// All copies of all volumes, sorted by name and node.
    async fn volume_copies(&self) -> Result<Vec<volumes::ClusterVolume>> {
        self.volumes().await?.cluster_volumes().await
    }

    /// The project files of a node. An empty name means this host, which needs no cluster.
    async fn project_files(
        &self,
        node: &str,
    ) -> Result<Arc<dyn crate::volume::project_files::ProjectFiles>> {
        let _ = node;
        unsupported()
    }

    /// A node's daemon, for use within a daemon. An empty name means this host, which needs no cluster.
    async fn node_daemon(
        &self,
        node: &str,
    ) -> Result<Arc<dyn crate::volume::snapshot::NodeDaemon>> {
        let _ = node;
        unsupported()
    }

    /// Lets this node garbage-collect an image that was built or pulled only for a deployment, once it is
    /// unused.
    async fn adopt_image(&self, name: &str) -> Result<()> {
        let _ = name;
        unsupported()
    }

    /// Has the node with this name fetch an image from the other nodes. An empty name means this node.
    async fn prefetch_image(&self, name: &str, node: &str) -> Result<()> {
        let _ = (name, node);
        unsupported()
    }

    /// Copies the local images of services to a second node now, and removes unused copies.
    /// With `project`, it only copies that project's images.
    async fn sync_images(&self, project: Option<&str>) -> Result<()> {
        let _ = project;
        unsupported()
    }

    /// The platform of an image that was built or loaded on a node; `None` if no ready node has such an image.
    async fn image_platform(&self, name: &str) -> Result<Option<String>> {
        let _ = name;
        unsupported()
    }

    /// Makes a worker leave its cluster, but keep its certificate. With that, the daemon tells the former manager
    /// that this host now serves the `volumes` of this and later calls. Returns the name and addresses that the
    /// worker had, or `None` if the host has not left a cluster in this way.
    async fn take_over(&self, volumes: &[String]) -> Result<Option<InitSpec>> {
        let _ = volumes;
        unsupported()
    }

    /// Changes this node's address and returns the new one.
    async fn set_address(&self, spec: &AddressSpec) -> Result<std::net::SocketAddr> {
        let _ = spec;
        unsupported()
    }

    /// Finds the other node that runs a cluster container, by container ID prefix. `None` if no node does, or
    /// if this host is not a manager.
    async fn host_running(&self, container: &str) -> Result<Option<Arc<dyn Host>>> {
        let _ = container;
        Ok(None)
    }

    /// Returns metrics, usage, log search and traces for this host and, on a manager, for all nodes.
    async fn telemetry(&self) -> Result<Arc<dyn crate::telemetry::Telemetry>> {
        Err(Error::unsupported("this host has no telemetry"))
    }

    /// Streams a backup of the cluster state, encrypted with a key of 64 hexadecimal digits.
    async fn back_up(&self, key: &str) -> Result<Stream<Bytes>> {
        let _ = key;
        unsupported()
    }

    /// Inspects a cluster that has lost quorum. If `confirmed`, continues with this host as the only manager.
    /// `Conflict` if the cluster has a leader or another manager has a more recent log.
    async fn recover(&self, confirmed: bool) -> Result<QuorumReport> {
        let _ = confirmed;
        unsupported()
    }

    /// Creates a cluster from a backup encrypted with `key`, with this host as its only manager.
    /// `Unavailable` if the host is already in a cluster.
    async fn restore(&self, spec: &InitSpec, key: &str, backup: Stream<Bytes>) -> Result<()> {
        let _ = (spec, key, backup);
        unsupported()
    }
}

fn unsupported<T>() -> Result<T> {
    Err(Error::unsupported(
        "this host does not support this cluster operation",
    ))
}

/// The role and limits of a join token.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct JoinTokenSpec {
    pub is_manager: bool,
    /// How long the token is valid. Defaults to the usual lifetime for the role.
    #[serde(rename = "life")]
    pub lifetime: Option<Duration>,
    /// How many nodes may join with it. `None` is unlimited.
    pub uses: Option<u32>,
    /// The hosts that are about to join. While the token is valid, the managers' firewalls admit them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub from: Vec<Ipv4Addr>,
}

/// The state of a cluster that has lost quorum.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct QuorumReport {
    /// Each manager with the term and index of its last log entry, or `None` if it is unreachable.
    pub managers: Vec<(String, Option<(u64, u64)>)>,
    /// The manager with the most recent log.
    #[serde(rename = "best")]
    pub most_recent: String,
    /// A human-readable summary of what recovering from that manager keeps and loses.
    #[serde(rename = "outlook")]
    pub summary: String,
}

/// Manages a cluster's services, secrets, configs and networks. Objects are identified by name, ID or
/// unambiguous ID prefix.
#[async_trait]
pub trait Services: Send + Sync {
    /// Creates a service. `Conflict` if the name is taken.
    async fn create_service(&self, spec: &ServiceSpec) -> Result<CreatedService>;

    /// Lists all services, sorted by name.
    async fn list_services(&self) -> Result<Vec<Service>>;

    async fn inspect_service(&self, name: &str) -> Result<Service>;

    /// Replaces a service's spec, unless it has changed since `version`. Returns warnings.
    async fn update_service(
        &self,
        name: &str,
        version: u64,
        spec: &ServiceSpec,
    ) -> Result<Vec<String>>;

    /// Restores a service's previous spec. `Invalid` if it has never been updated.
    async fn roll_back_service(&self, name: &str, version: u64) -> Result<Vec<String>>;

    /// Removes a service and all its tasks.
    async fn remove_service(&self, name: &str) -> Result<()>;

    /// Streams the logs of a service or of one task.
    async fn logs(
        &self,
        target: LogTarget<'_>,
        options: &LogOptions,
    ) -> Result<Stream<TaskLogLine>>;

    /// Lists all tasks, newest first.
    async fn list_tasks(&self) -> Result<Vec<Task>>;

    /// Creates a secret or config. `Conflict` if the name is taken.
    async fn create_source(&self, kind: SourceKind, spec: &SourceSpec) -> Result<String>;

    /// Lists all secrets or configs, sorted by name. Secrets are returned without their data.
    async fn list_sources(&self, kind: SourceKind) -> Result<Vec<Source>>;

    /// Updates the labels of a secret or config, unless it has changed since `version`. `Invalid` if `spec`
    /// changes the name or data, which are immutable. Empty data means unchanged.
    async fn update_source(
        &self,
        kind: SourceKind,
        name: &str,
        version: u64,
        spec: &SourceSpec,
    ) -> Result<()>;

    /// Removes a secret or config. `Invalid` while services use it; the error lists them.
    async fn remove_source(&self, kind: SourceKind, name: &str) -> Result<()>;

    /// Creates an overlay network and returns its ID. Tasks can reach each other only if their services share
    /// a network; a task on no network can reach all. `Conflict` if the name is taken.
    async fn create_network(&self, spec: &NetworkSpec) -> Result<String>;

    /// Lists all overlay networks, sorted by name, without endpoints.
    async fn list_networks(&self) -> Result<Vec<Network>>;

    /// Removes an overlay network. `Invalid` while services use it; the error lists them.
    async fn remove_network(&self, name: &str) -> Result<()>;

    /// The services and tasks of one project or stack.
    async fn project_state(&self, project: &str) -> Result<ProjectState>;

    /// Yields whenever [`Self::project_state`] may have changed.
    async fn watch_project(&self, _project: &str) -> Result<Stream<()>> {
        unsupported()
    }
}

/// No task is older than the state of its service.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ProjectState {
    pub services: Vec<Service>,
    /// Newest first.
    pub tasks: Vec<Task>,
}

/// Finds an item by name, ID or unambiguous ID prefix.
pub fn find<'a, T>(
    items: &'a [T],
    reference: &str,
    id_and_name: impl Fn(&T) -> (&str, &str),
) -> Option<&'a T> {
    let exact = |item: &&T| {
        let (id, name) = id_and_name(item);
        id == reference || name == reference
    };
    let mut prefix_matches = items
        .iter()
        .filter(|item| !reference.is_empty() && id_and_name(item).0.starts_with(reference));
    match items.iter().find(exact) {
        Some(found) => Some(found),
        None => prefix_matches
            .next()
            .filter(|_| prefix_matches.next().is_none()),
    }
}

/// Selects the logs to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogTarget<'a> {
    /// All tasks of a service.
    Service(&'a str),
    /// A single task.
    Task(&'a str),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_by_name_or_id_prefix() {
        let all = [("ab1", "one"), ("ab2", "ab1x")];
        let found = |reference| find(&all, reference, |item| *item).map(|(_, name)| *name);
        assert_eq!(found("one"), Some("one"));
        assert_eq!(found("ab2"), Some("ab1x"));
        assert_eq!(found("ab"), None);
        assert_eq!(found(""), None);
    }

    #[test]
    fn parses_addresses_but_not_interfaces() {
        for (text, parsed) in [
            ("10.0.0.5", Some("10.0.0.5:0")),
            ("10.0.0.5:2377", Some("10.0.0.5:2377")),
            ("::1", Some("[::1]:0")),
            ("[::1]", Some("[::1]:0")),
            ("[::1]:5", Some("[::1]:5")),
            ("eth0", None),
            ("eth0:2377", None),
        ] {
            let expected = parsed.map(|parsed| parsed.parse().unwrap());
            assert_eq!(parse_address(text), expected, "{text}");
        }
    }
}
