//! The container engine: lifecycle, health checks, restarts, volumes, events, logs and recovery.
//!
//! [`Engine`] implements [`orc_host::Host`] on top of the image store, the runtime and the network crate.
//!
//! Start at `container::lifecycle`, the state machine of a container. Its neighbours `create`, `start`,
//! `supervise`, `stop` and `remove` do the I/O. `config` validates a spec and translates it for the runtime,
//! and `state` stores the records and recovers them after a restart.

mod builder;
mod config;
mod container;
mod core;
mod debug;
mod engine;
#[cfg(test)]
#[path = "../../../tests/fixtures/mod.rs"]
mod fixtures;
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

pub use crate::config::api_socket::DOCKER_SOCKET_TARGET;
pub use crate::container::log_changes::{LogChange, LogCursor};
pub use crate::engine::{Engine, Options};
pub use crate::options::{BeforeStart, DefaultLimits, HostChecks, IsolationOptions};
pub use crate::stdio::log_config::check_log_config;
pub use crate::system::doctor::check_host;
pub use crate::system::pod_files::{FileUsage, Footprint};
pub use crate::volume::freeze::{WATCHDOG_SUBCOMMAND, run_watchdog};
