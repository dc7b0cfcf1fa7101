//! The door to a machine, for real: lifecycle, health, restart, volumes, events, logs, recovery.
//!
//! [`Engine`] implements [`orc_host::Host`] on the three layers below: images, runtime and networks.
//! Decisions are pure (`lifecycle`, `restart`, `health`, `effective`, `validate`, `translate`, `wiring`,
//! `lines`); deeds carry them out, one file for each (`create`, `start`, `supervise`, `stop`, `remove`,
//! `joins`, `enclose`, `run_exec`, `recover`). What is remembered is in `records`, on disk through `store`.

mod builder;
mod config;
mod container;
mod core;
mod engine;
#[cfg(test)]
mod format_tests;
mod host;
mod image;
mod isolation;
mod network;
mod options;
mod sandbox;
mod state;
mod stdio;
mod system;
mod volume;

pub use crate::container::readings::LogState;
pub use crate::engine::{Engine, Options};
pub use crate::options::{HostChecks, IsolationOptions};
pub use crate::stdio::log_config::check_log_config;
pub use crate::system::doctor::check_machine;
