//! Cluster networking: the overlay, isolation between networks, network policies and service load balancing.

mod affinity;
pub(crate) mod client_tunnel;
pub(crate) mod delegation;
pub(crate) mod ipv6;
pub mod overlay;
pub mod partition;
pub mod policies;
mod private_key;
pub(crate) mod routed_calls;
pub mod segments;
pub mod services;
pub mod vip;
pub mod wireguard;
