//! Registers a project's backups and standby copies with the daemon.

mod anonymous;
pub(crate) mod definition;
pub mod environment;
pub mod loss;
pub mod settings;
pub(crate) mod standby;
pub mod takeover;
