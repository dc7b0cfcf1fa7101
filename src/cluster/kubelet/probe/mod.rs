//! Startup, liveness and readiness probes.
//!
//! `schedule` decides when to probe and evaluates the results. `handler` runs a probe or a lifecycle hook.

pub(crate) mod handler;
pub(crate) mod http;
pub(crate) mod schedule;
mod tls;
