//! `orc stack`, and `orc up --cluster`: projects on the cluster.
//!
//! `bring` is the way there for both: images, then what the project asks for, then waiting until it runs.

pub(crate) mod command;
mod deploy;
pub(crate) mod deployment;
pub(crate) mod follow;
pub(crate) mod images;
pub(crate) mod inside;
pub(crate) mod job;
mod list;
pub(crate) mod remove;
pub(crate) mod volumes;
