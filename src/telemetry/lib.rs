//! One host's part of [`orc_host::telemetry::Telemetry`]: samples, usage, log search and network traces.
//!
//! `orc-node` combines the parts of all nodes.
//!
//! ```ignore
//! let meter = Meter::open(engine.clone(), &dirs, clock);
//! tasks.spawn("meter", meter.clone().run());
//! let used = meter.usage(since, until).await?;
//! ```

pub mod cadvisor;
mod ledger;
pub mod logs;
pub mod machine;
mod meter;
pub mod trace;

pub use meter::Meter;
