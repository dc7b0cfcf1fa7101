//! The label and annotation keys of Node objects.

use std::net::{Ipv4Addr, SocketAddr};

use crate::annotation::Key;
pub use crate::swarm_keys::OVERLAY_SELECTOR;

/// Which subnet of the pod CIDR the node has. Nodes without it were created manually.
pub const POD_SUBNET_INDEX: &str = "orc.dev/share";
/// The node's listen address, such as `10.0.0.5:2377`.
pub const ADDRESS: Key<SocketAddr> = Key::text("orc.dev/address");
/// The node's heartbeat interval, in milliseconds.
pub const HEARTBEAT: Key<u64> = Key::text("orc.dev/heartbeat");
/// The comma-separated serial numbers of the certificates that the node may present.
pub const CERTIFICATES: &str = "orc.dev/certificates";
/// The root CA state that the node's certificates should have. The node renews them if it differs.
pub const DESIRED_CA_STATE: &str = "orc.dev/roots";
/// The root CA state that the node's certificates have. Written by the node.
pub const CURRENT_CA_STATE: &str = "orc.dev/certified";
/// The node's WireGuard public key. Written by the node, also in an unencrypted cluster.
pub const WIREGUARD_KEY: &str = "orc.dev/wireguard-key";
/// The volumes that the node serves outside this cluster, after `up --failover`. Written by the node.
pub const TAKEN_OVER: Key<Vec<String>> = Key::list("orc.dev/taken-over");
/// `true` in a cluster whose overlay is encrypted.
pub const ENCRYPTED: &str = "orc.dev/encrypted";
/// The cluster's virtual IP, which a manager's certificate must include.
pub const VIP: Key<Ipv4Addr> = Key::text("orc.dev/vip");
/// `external` in a cluster with a cloud-controller-manager, which owns node addresses and load balancers.
pub const CLOUD_PROVIDER: &str = "orc.dev/cloud-provider";
/// Managers have this label.
pub const MANAGER: &str = "node-role.kubernetes.io/control-plane";

/// The `Name` that a Docker client gave the node.
pub const DISPLAY_NAME: &str = "orc.dev/display-name";
