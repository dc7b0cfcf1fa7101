//! Cluster membership types: the local node's state, `init` and `join` options, and cluster and node
//! descriptions.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use orc_base::Time;
use serde::{Deserialize, Serialize};

use crate::swarm::ManagerAddress;

/// The local host's membership state.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "lowercase")]
pub enum LocalState {
    /// Not in a cluster.
    #[default]
    Inactive,
    /// A working member of a cluster.
    Active(LocalNode),
    /// A member that currently cannot participate.
    Error { node: LocalNode, error: String },
}

/// The local node's identity in its cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LocalNode {
    pub id: String,
    pub name: String,
    /// The cluster ID.
    pub cluster: String,
    /// The advertised address.
    pub address: Option<SocketAddr>,
    /// The host no longer has the advertised address.
    #[serde(default)]
    pub has_lost_address: bool,
    /// The node is a manager waiting for its unlock key. No other field is known in that state.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_locked: bool,
    pub is_manager: bool,
    /// The node IDs and addresses of the managers.
    pub managers: Vec<(String, SocketAddr)>,
    /// The number of nodes. Known only to managers.
    pub nodes: usize,
    /// As in [`ClusterSettings`]. Known only to managers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub api_addresses: Vec<ManagerAddress>,
}

/// Options for creating a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct InitSpec {
    /// The node name. Defaults to the hostname.
    pub name: Option<String>,
    /// The listen address. Defaults to all addresses and [`PORT`](super::PORT).
    pub listen: Option<SocketAddr>,
    /// The advertised address. Detected if `None`. Port 0 means the port of `listen`.
    pub advertise: Option<SocketAddr>,
    /// Advertise this interface's address instead: `eth0` or `eth0:2377`.
    pub interface: Option<String>,
    /// The node's initial availability.
    pub availability: Availability,
    /// The address pool for tasks, such as `10.244.0.0/16`.
    pub task_addresses: Option<String>,
    /// The prefix length of each node's subnet of that pool.
    pub task_prefix: Option<u8>,
    /// As in [`Membership::set_heartbeat`](super::Membership::set_heartbeat).
    pub heartbeat: Option<Duration>,
    /// The UDP port of the overlay network on all nodes. Defaults to 4789.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_port: Option<u16>,
    /// Whether pods and services also get IPv6 addresses.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dual_stack: bool,
    /// The settings that can also be changed later.
    #[serde(skip_serializing_if = "ClusterSettings::is_empty")]
    pub settings: ClusterSettings,
}

/// Changes to the settings of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterSettings {
    /// The validity period of node certificates that are issued from now on.
    #[serde(rename = "certificate_life")]
    pub certificate_lifetime: Option<Duration>,
    /// Whether traffic between nodes is encrypted. On by default in a new cluster, and cannot be turned off
    /// later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encrypted: Option<bool>,
    /// Whether managers need the unlock key after a restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub autolock: Option<bool>,
    /// The virtual IP of the managers, or `Some(None)` to remove it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vip: Option<Option<Ipv4Addr>>,
    /// Replaces the addresses at which clients reach the managers through a load balancer. The managers'
    /// certificates name all of them, and kubeconfigs and join commands use the first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_addresses: Option<Vec<ManagerAddress>>,
    /// Entries for [`Cluster::recorded`].
    pub recorded: BTreeMap<String, String>,
}

impl ClusterSettings {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Options for joining a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct JoinSpec {
    /// The join token, which determines the role.
    pub token: String,
    /// Addresses of existing members; one reachable member is enough. The default port is
    /// [`PORT`](super::PORT).
    pub remote: Vec<String>,
    /// As in [`InitSpec`].
    pub name: Option<String>,
    /// As in [`InitSpec`].
    pub listen: Option<SocketAddr>,
    /// As in [`InitSpec`].
    pub advertise: Option<SocketAddr>,
    /// As in [`InitSpec`].
    pub interface: Option<String>,
    /// As in [`InitSpec`].
    pub availability: Availability,
}

/// The new address of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AddressSpec {
    /// As in [`InitSpec`], but the port is unchanged by default.
    pub listen: Option<SocketAddr>,
    /// As in [`InitSpec`].
    pub advertise: Option<SocketAddr>,
    /// As in [`InitSpec`].
    pub interface: Option<String>,
    /// Where managers are now, if their addresses have changed too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub managers: Vec<ManagerAddress>,
}

/// Parses a listen or advertise address. A missing port becomes 0. Returns `None` for anything else, which
/// callers treat as an interface name.
pub fn parse_address(text: &str) -> Option<SocketAddr> {
    let bare = text.trim_start_matches('[').trim_end_matches(']');
    let ip = bare.parse::<IpAddr>().ok().map(|ip| SocketAddr::new(ip, 0));
    ip.or_else(|| text.parse().ok())
}

/// Cluster-wide information, available on managers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    pub id: String,
    /// Changes on every update.
    pub version: u64,
    pub created: Time,
    pub worker_token: String,
    pub manager_token: String,
    /// The root certificates in PEM.
    #[serde(rename = "roots")]
    pub root_certificates: String,
    /// A root certificate rotation is in progress.
    pub is_rotating: bool,
    /// The address pool for tasks.
    pub task_addresses: String,
    /// The prefix length of each node's subnet of that pool.
    pub task_prefix: u8,
    /// The validity period of node certificates, which renew automatically.
    #[serde(rename = "certificate_life")]
    pub certificate_lifetime: Duration,
    /// The node heartbeat interval.
    pub heartbeat: Duration,
    /// The UDP port of the overlay, if it is not the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_port: Option<u16>,
    /// Whether traffic between nodes is encrypted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypted: bool,
    /// Whether managers need the unlock key after a restart.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub autolock: bool,
    /// The virtual IP that moves between the managers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vip: Option<Ipv4Addr>,
    /// Settings that have no effect but are stored and returned. JSON values, keyed by their path in Docker's
    /// swarm spec, such as `Raft.SnapshotInterval`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub recorded: BTreeMap<String, String>,
}

/// The credential to rotate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rotate {
    WorkerToken,
    ManagerToken,
    /// The root certificate, followed by all certificates under it.
    Root,
    /// The unlock key of managers.
    UnlockKey,
}

/// Whether a node accepts tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Availability {
    /// Accepts new tasks.
    #[default]
    Active,
    /// Keeps its tasks but accepts no new ones.
    Pause,
    /// Accepts no tasks, and its current tasks are rescheduled.
    Drain,
}

impl Availability {
    /// The name used in the Docker API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Pause => "pause",
            Self::Drain => "drain",
        }
    }
}

/// The desired configuration of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeSpec {
    /// A display name. Commands and constraints use the host name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Usable in placement constraints.
    pub labels: BTreeMap<String, String>,
    pub is_manager: bool,
    pub availability: Availability,
}

/// A node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    pub id: String,
    pub name: String,
    /// Changes on every update.
    pub version: u64,
    /// When the node joined.
    pub created: Time,
    pub spec: NodeSpec,
    pub state: NodeState,
    /// Why the node is not ready. For a ready node, one `TYPE: MESSAGE` line per problem.
    pub message: String,
    pub address: Option<IpAddr>,
    /// `None` for a worker.
    pub manager: Option<ManagerStatus>,
    /// The `GOARCH` name, such as `amd64`.
    pub architecture: String,
    /// The node's orc version.
    pub engine_version: String,
    /// The number of CPUs, in billionths.
    pub nano_cpus: u64,
    pub memory_bytes: u64,
}

/// Whether a node is sending heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    /// The node has not reported yet.
    Unknown,
    Ready,
    Down,
}

impl NodeState {
    /// The name used in the Docker API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Ready => "ready",
            Self::Down => "down",
        }
    }
}

/// A manager's raft status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagerStatus {
    pub is_leader: bool,
    /// Whether the other managers can reach it.
    pub is_reachable: bool,
    /// The listen address.
    pub address: SocketAddr,
}
