//! The Docker Engine API: a server for any [`orc_host::Host`], and a [`Client`] that implements that trait.
//!
//! Only this crate knows Docker's JSON. `wire` defines it as structs, and `convert` maps those to the host's
//! types and back without I/O. Start at `server::routes` to follow a request, or at `endpoints` for one below `/orc/`.
//!
//! Data that Docker's JSON has no place for goes in members that begin with `Orc`. The server adds them only
//! if the request has `orc=1`, so Docker's own clients never see them.
//!
//! The server needs Linux, and is behind the feature `server`.
#![cfg_attr(
    not(feature = "server"),
    allow(dead_code, reason = "each conversion stands beside its inverse")
)]

mod body;
pub mod buildkit;
pub mod client;
mod convert;
pub mod dockerd;
mod endpoints;
pub mod forward;
pub mod health;
pub mod projects;
#[cfg(feature = "server")]
pub mod server;
pub mod sources;
pub mod storage;
mod stream;
#[cfg(test)]
#[cfg(feature = "server")]
mod tests;
pub mod tunnel;
pub mod version;
mod wire;

pub use crate::client::Client;
pub use crate::convert::filter::Filters;
pub use crate::convert::service_check::check_service;
pub use crate::convert::swarm_filter;
pub use crate::convert::time::rfc3339_nano_fixed;
#[cfg(feature = "server")]
pub use crate::server::listen::{Options, serve};
#[cfg(feature = "server")]
pub use crate::server::standalone::Standalone;
