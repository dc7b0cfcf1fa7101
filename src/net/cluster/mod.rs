//! The networks of a cluster: the overlay, isolation between networks, and service addresses.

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
