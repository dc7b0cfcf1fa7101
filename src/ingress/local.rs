//! The ingress of one host: the routes of its Compose projects, together with those that a cluster's leader sends.

mod api;
mod containers;
mod controller;
mod hosts;
mod machine;
mod ports;
mod proxy;
mod rollout;
mod store;

pub use crate::local::controller::HostIngress;
pub use crate::local::machine::{Machine, Redirect};
pub use crate::local::store::host_vault;
