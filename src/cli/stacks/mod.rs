//! `orc stack`, and `orc up --cluster`: projects on the cluster.
//!
//! `bring` is the way there for both: images, then what the project asks for, then waiting until it runs.

pub(crate) mod command;
mod deploy;
pub(crate) mod empty_volumes;
pub(crate) mod inside;
pub(crate) mod job;
mod list;
pub(crate) mod remove;
