//! The embedded DNS server.
//!
//! A query arrives at one of the `listeners`, is read by `server`, decoded by `handler`, and
//! answered from `zone` and `cluster` or relayed by `forward`.

pub(crate) mod answer;
pub(crate) mod cluster;
pub(crate) mod forward;
mod handler;
pub(crate) mod listeners;
pub mod resolv;
mod server;
pub(crate) mod zone;
