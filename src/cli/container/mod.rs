//! Commands for containers.

pub(crate) mod cidfile;
pub(crate) mod commit;
pub(crate) mod cp;
pub(crate) mod exec;
pub(crate) mod flags;
pub(crate) mod health_flags;
pub(crate) mod lifecycle;
pub(crate) mod limit_flags;
pub(crate) mod log_flags;
pub(crate) mod logs;
pub(crate) mod look;
pub(crate) mod ps;
pub(crate) mod run;
pub(crate) mod spec;
pub(crate) mod start;
pub(crate) mod stats;
pub(crate) mod stdio;
pub(crate) mod target;
pub(crate) mod update;
