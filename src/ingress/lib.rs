//! The control plane of HTTP routes.
//!
//! [`Builder`] compiles routes of any notation into the proxy's table. [`Issuer`], [`Trial`] and [`Activity`] decide
//! about certificates, canaries and idle services. A host ([`HostIngress`]) and a cluster's leader use the same ones.

mod activity;
mod builder;
mod canary;
mod certificates;
mod config;
mod local;
mod notation;
mod protection;

pub use orc_proxy::{check_ca, check_certificate, check_route};

pub use crate::activity::Activity;
pub use crate::builder::{Builder, CanaryGroup, Owner, Replicas, Services};
pub use crate::canary::Trial;
pub use crate::certificates::{Issuer, Vault, digest, dns_names};
pub use crate::config::Config;
pub use crate::local::{HostIngress, Machine, Redirect, host_vault};
