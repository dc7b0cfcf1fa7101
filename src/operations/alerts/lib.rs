//! Finds the problems that need attention on a host or in a cluster, and sends alerts about them to a
//! webhook.
//!
//! Start at [`Sources::problems`], which collects the current problems. [`Receivers`] polls the same sources
//! and posts their changes, and the releases of projects, to each [`Webhook`]. `redact` removes secrets from their reasons.
//!
//! ```ignore
//! let problems = sources.problems().await;
//! let receivers = Receivers::start(&sources, projects, webhooks, data_root, &tasks)?;
//! ```

mod cluster;
mod conditions;
mod data;
mod deadline;
mod duties;
mod event;
mod failover;
#[cfg(test)]
#[path = "../../../tests/fixtures/mod.rs"]
mod fixtures;
mod git;
mod host;
mod images;
mod journal;
mod listeners;
mod notifier;
mod problem;
mod projects;
mod receivers;
mod redact;
mod releases;
mod routes;
mod sources;
mod stalled;
mod template;
mod webhook;

pub use listeners::Listeners;
pub use projects::Projects;
pub use receivers::Receivers;
pub use sources::{ClusterObjects, NodeCheck, Sources};
pub use webhook::Webhook;
