//! The daemon's side of [`orc_docker_api::sources::Sources`].
//!
//! The API (`service`) and the `webhook` only change a source's `record`. The daemon that is responsible for it, the
//! host or the leader, finds its work there (`schedule`), and gives each step to a child process (`job`). So a new
//! daemon or leader continues from the record alone.

mod job;
mod record;
mod schedule;
mod service;
mod signature;
mod store;
#[cfg(test)]
mod tests;
mod webhook;

pub use service::Service;
