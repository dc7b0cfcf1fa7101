//! Commands for containers.

pub(crate) mod commit;
pub(crate) mod cp;
pub(crate) mod debug;
pub(crate) mod exec;
pub(crate) mod flags;
pub(crate) mod health_flags;
pub(crate) mod lifecycle;
pub(crate) mod limit_flags;
pub(crate) mod log_flags;
pub(crate) mod logs;
pub(crate) mod ps;
pub(crate) mod run;
pub(crate) mod selection;
pub(crate) mod spec;
pub(crate) mod start;
pub(crate) mod stats;
pub(crate) mod status;
pub(crate) mod targets;
pub(crate) mod update;
