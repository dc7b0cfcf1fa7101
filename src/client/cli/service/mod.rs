//! `orc service`: Swarm-compatible cluster services.

pub(crate) mod command;
pub(crate) mod create;
pub(crate) mod edit;
pub(crate) mod flags;
pub(crate) mod lists;
pub(crate) mod logs;
pub(crate) mod spec;
pub(crate) mod tasks;
