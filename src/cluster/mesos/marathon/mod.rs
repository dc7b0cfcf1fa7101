//! Marathon's REST API. [`orc_marathon`] converts its app definitions.
//!
//! Every request reads the namespace's apps, and writes its changes in one transaction, so any manager can
//! serve it. Groups are only the prefixes of app IDs.

mod api;
mod apps;
mod context;
mod controller;
mod deployments;
mod events;
mod groups;
mod plan;
mod state;
mod tasks;
#[cfg(test)]
mod tests;
mod view;

pub use api::{Marathon, ROUTES};
