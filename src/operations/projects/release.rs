//! Deploys a project and rolls it back. Start at [`up`].

pub(crate) mod canary;
pub(crate) mod crash_loops;
pub(crate) mod failed_update;
pub(crate) mod live_files;
pub(crate) mod old_builds;
pub(crate) mod replay;
pub(crate) mod revision;
pub(crate) mod rollback;
pub(crate) mod secrets;
pub(crate) mod startup;
pub(crate) mod state;
pub(crate) mod up;
pub(crate) mod verdict;
