//! What needs attention on a host or a cluster, and the webhook that is told about it.
//!
//! ```ignore
//! let problems = sources.problems().await?;
//! tasks.spawn("alerts", notifier.run());
//! ```

mod cluster;
mod host;
mod journal;
mod notifier;
mod problem;
pub mod redact;
mod sources;
mod webhook;

pub use notifier::Notifier;
pub use sources::{ClusterObjects, Sources};
pub use webhook::Webhook;
