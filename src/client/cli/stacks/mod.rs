//! `orc stack`, and `orc up --cluster`: projects on the cluster.

pub(crate) mod command;
mod deploy;
pub(crate) mod empty_volumes;
mod list;
pub(crate) mod remove;
pub(crate) mod status;
