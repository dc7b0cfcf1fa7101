//! Mesos' v1 scheduler HTTP API. The leader is the master, and the other managers redirect to it.
//!
//! Frameworks, tasks and unacknowledged status updates are stored in objects. Offers and filters exist only in
//! the leader's memory, as in Mesos. Offers are exclusive among frameworks, but reserve nothing against the
//! cluster's scheduler, which also binds the tasks.

mod allocator;
mod api;
mod calls;
mod cluster;
mod framework;
mod launch;
mod master;
mod offers;
mod resources;
mod settings;
mod support;
mod task;
#[cfg(test)]
mod tests;
mod wire;

pub use api::{Mesos, ROUTES};
pub use settings::Settings;
