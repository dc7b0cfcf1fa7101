//! What the node agent and the node controller agree on about heartbeats.

/// How many heartbeats a node may miss before it is considered down.
pub const MAX_MISSED_HEARTBEATS: u32 = 4;
/// The namespace of node Leases.
pub const NODE_LEASE_NAMESPACE: &str = "kube-node-lease";
