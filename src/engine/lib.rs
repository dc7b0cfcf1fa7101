//! The door to a machine, for real: lifecycle, health, restart, volumes, events, logs, recovery.
//!
//! [`Engine`] implements [`orc_host::Host`] on the three layers below: images, runtime and networks.
//! Decisions are pure (`lifecycle`, `restart`, `health`, `effective`, `validate`, `translate`, `wiring`,
//! `lines`); deeds carry them out, one file for each (`create`, `start`, `supervise`, `stop`, `remove`,
//! `joins`, `enclose`, `run_exec`, `recover`). What is remembered is in `records`, on disk through `store`.

mod actions;
mod agents;
mod api_socket;
mod archive;
mod attach;
mod backing;
mod builds;
mod cell;
mod check;
mod cluster;
mod commit;
mod copy;
mod core;
mod create;
mod default_bridge;
mod devices;
mod doctor;
mod effective;
mod enclose;
mod engine;
mod events;
mod execs;
mod files;
#[cfg(test)]
mod format_tests;
mod formats;
mod furnish;
mod given;
mod health;
mod host;
mod images;
mod in_flight;
mod joins;
mod layers;
mod lifecycle;
mod limits;
mod lines;
mod log_config;
mod logs;
mod mounts;
mod names;
mod networks;
mod pause;
mod pipes;
mod present;
mod pressure;
mod probe;
mod proxies;
mod pulls;
mod records;
mod recover;
mod registries;
mod registry;
mod remove;
mod replica;
mod restart;
mod restart_marker;
mod run_exec;
mod running_builds;
mod sandboxes;
mod shutdown;
mod start;
mod stats;
mod steps;
mod stop;
mod store;
mod stubs;
mod supervise;
mod system;
mod tails;
pub mod tar_stream;
mod top;
mod translate;
mod usage;
mod validate;
mod volume_data;
mod volumes;
mod wiring;
mod words;

pub use crate::doctor::check_machine;
pub use crate::engine::{Engine, Options};
pub use crate::log_config::check_log_config;
