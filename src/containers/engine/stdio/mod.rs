//! Logs, attach and exec.

pub(crate) mod attach;
pub(crate) mod early_clients;
pub(crate) mod execs;
mod follower;
pub(crate) mod lines;
pub(crate) mod log_collector;
pub(crate) mod log_config;
pub(crate) mod logs;
mod output;
pub(crate) mod pipes;
pub(crate) mod run_exec;
pub(crate) mod tails;
