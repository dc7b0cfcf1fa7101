//! Marathon's REST API, and the conversion of its app definitions.
//!
//! Every request reads the namespace's apps, and writes its changes in one transaction, so any manager can
//! serve it. Groups are only the prefixes of app IDs.

mod api;
mod app;
mod apps;
mod constraints;
mod context;
mod controller;
mod deployments;
mod events;
mod group;
mod groups;
mod id;
mod lower;
mod plan;
mod ports;
mod state;
mod tasks;
#[cfg(test)]
mod tests;
mod view;

pub use api::Marathon;
pub use group::{is_definition, manifests};
