//! orc's own nftables rules (`rules`), and the integration that lets container traffic through the host's
//! firewall.
//!
//! An `accept` in orc's own table cannot override a drop in another table, so orc adds tagged rules to each
//! chain that denies by default. They go just before the chain's catch-all rule, so the administrator's
//! specific rules still apply. Policies and foreign rules are never changed, and isolation between networks
//! remains the job of orc's own table.
//!
//! Each back end compares the host with `policy::RequiredAccess` and writes only on a difference. The rules
//! match all of orc's interfaces by prefix, so starting a container does not touch the host's firewall.

mod clients;
mod firewalld;
pub(crate) mod forwarding;
pub(crate) mod host;
mod iptables;
mod listing;
mod nftables;
mod policy;
pub(crate) mod reconcile;
pub(crate) mod rules;
pub(crate) mod ruleset;
mod settings;
mod tool;
mod ufw;

pub use crate::firewall::policy::ClusterPort;
pub use crate::firewall::settings::{Mode, Settings};
