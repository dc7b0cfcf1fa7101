//! The ingress of one host: the routes of its Compose projects, together with those that a cluster's leader sends.

mod api;
mod containers;
mod controller;
mod handover;
mod hosts;
mod names;
mod ports;
mod proxy;
mod rollout;
mod store;
mod summary;
mod system;
mod view;
mod watchdog;

pub use crate::local::controller::HostIngress;
pub use crate::local::store::{hook_directory, host_vault};
pub use crate::local::system::{HostSystem, ListenerQuery, Redirect};
