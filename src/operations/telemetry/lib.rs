//! Telemetry for a single host: resource samples, usage accounting, log search and network traces. `orc-membership`
//! aggregates these across nodes to implement [`orc_host::telemetry::Telemetry`].
//!
//! Start with [`Meter`], which samples containers and records their usage. [`cadvisor`] exports Prometheus
//! metrics, [`logs`] searches and archives logs, and [`trace`] diagnoses connections.
//!
//! ```ignore
//! let meter = Meter::open(engine.clone(), &dirs, clock);
//! tasks.spawn("meter", meter.clone().run());
//! let used = meter.usage(since, until).await?;
//! ```

pub mod cadvisor;
#[cfg(test)]
#[path = "../../../tests/fixtures/mod.rs"]
mod fixtures;
mod ledger;
pub mod logs;
pub mod machine;
mod meter;
pub mod trace;

pub use meter::Meter;
