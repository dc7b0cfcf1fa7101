//! The client's side of [Git sources](orc_docker_api::sources).
//!
//! `job` is what the daemon runs: it makes a `checkout`, and `release` deploys that as a remote client would, so that no
//! container depends on it. `control` is for the commands that users run.

pub mod checkout;
pub mod control;
mod digest;
mod export;
mod hazards;
pub mod job;
pub mod release;
mod replay;
