//! The client's side of backup settings, failovers and protected environments.

mod anonymous;
pub mod data;
pub mod environment;
pub mod loss;
pub mod settings;
pub mod takeover;
