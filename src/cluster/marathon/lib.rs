//! Marathon's app and group definitions, and their conversion to Kubernetes objects.
//!
//! The client reads Marathon files with [`manifests`]. `orc-mesos` serves Marathon's API, and builds the pods
//! of Mesos tasks with [`container`] too.

pub mod app;
mod constraints;
pub mod container;
pub mod group;
pub mod id;
pub mod input;
pub mod limits;
pub mod lower;
pub mod ports;
mod support;
#[cfg(test)]
mod tests;

pub use group::{is_definition, manifests};
