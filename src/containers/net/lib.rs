//! Container networking: bridges, IPAM, published ports, nftables, DNS, overlay networks and service load
//! balancing.
//!
//! This crate talks netlink and nftables to the kernel itself. The only programs that it runs are the tools
//! of the host's own firewall ([`firewall`]). It stores nothing: the engine keeps the records of [`model`],
//! and passes them back after a restart.
//!
//! Start at [`Net`], the public API. Each call runs on one worker thread, where `registry` plans the change
//! and `runner` applies it through a `driver`. [`kernel`] has the netlink code, and [`cluster`] everything
//! that spans nodes.

pub mod addressing;
mod bandwidth;
pub mod cluster;
pub mod doctor;
pub mod firewall;
pub mod intercept;
pub mod kernel;
pub mod model;
mod ports;
pub mod underlay;

pub mod dns;
mod driver;
mod net;
mod registry;
mod runner;
mod worker;

#[cfg(test)]
mod tests;

pub use crate::dns::cluster::ClusterNames;
pub use crate::dns::zone::{HOST_NAMES, HostLookup};
pub use crate::kernel::netns::{adopt as pin_namespace, allow_ipv6};
pub use crate::net::{Config, Net, dial_from_namespace};
pub use crate::ports::claims::{PortClaims, ReleasePorts};
