//! From a process to its peers: networks, addresses, published ports and names.
//!
//! Alone knows netlink, nftables and DNS messages, and runs no program but the tools of a firewall
//! that the host has ([`firewall`]). The engine asks
//! [`Net`] and keeps what it answers ([`model`]); after a restart it hands all of that back.
//!
//! ```text
//! net      the face            runner    carries plans out, on one thread (worker)
//! model    wishes and records  registry  plans, with ipam
//! driver   the seam            bridge    its implementer, with reaper
//! rules    model → ruleset     nft       ruleset → kernel, with watch
//! dns      names               port      host ports, with port_owner
//! route    links, addresses    conntrack UDP conversations
//! netns    namespaces          netlink   under route, nft and conntrack
//! relay    published ports that rules cannot lead
//! interfaces  the machine's own addresses   probe   what this kernel can do
//! overlay  the way to other nodes   services  addresses that stand for endpoints
//! wireguard  the encrypted overlay   vip   the managers' virtual IP
//! pools    address pools       host_subnets  ranges that the host uses
//! segments who hears whom in a cluster
//! cuts     wires that are cut, for trying what becomes of it
//! ```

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
pub use crate::kernel::netns::{adopt as pin_namespace, allow_ipv6};
pub use crate::net::{Config, Net};
