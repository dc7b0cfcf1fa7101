//! The cluster's controllers.
//!
//! - A [`control::Controller`] is a pure function from the cached API objects
//!   ([`orc_reconcile::cache::Cache`]) and the time to a list of operations.
//! - The [`driver`] runs on the leader. It watches the API, calls the controllers and [`orc_scheduler`], and
//!   executes their operations.
//! - [`autoscale`] has its own loop on the leader, and [`network`] has one on every node.
//!
//! The API objects and the containers on the nodes are the only authoritative state, so any of these
//! components may be killed at any point. Start with [`control`].

pub mod autoscale;
pub mod control;
pub mod driver;
pub mod metrics;
pub mod network;

#[cfg(test)]
mod tests;
