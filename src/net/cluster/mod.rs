//! The networks of a cluster: the overlay, isolation between networks, and service addresses.

pub mod overlay;
pub mod partition;
pub mod policies;
pub mod segments;
pub mod services;
pub mod vip;
pub mod wireguard;
