//! Finds the problems that need attention on a host or in a cluster, and sends alerts about them to a
//! webhook.
//!
//! Start at [`Sources::problems`], which collects the current problems. [`Notifier`] polls the same sources
//! and posts firing and resolved events to a [`Webhook`]. [`redact`] removes secrets from what is shown or
//! sent.
//!
//! ```ignore
//! let problems = sources.problems().await?;
//! tasks.spawn("alerts", notifier.run());
//! ```

mod cluster;
mod conditions;
mod data;
mod duties;
mod failover;
#[cfg(test)]
#[path = "../../../tests/fixtures/mod.rs"]
mod fixtures;
mod git;
mod host;
mod journal;
mod listeners;
mod notifier;
mod problem;
pub mod redact;
mod routes;
mod sources;
mod stalled;
mod webhook;

pub use listeners::Listeners;
pub use notifier::Notifier;
pub use sources::{ClusterObjects, Sources};
pub use webhook::Webhook;
