//! Deploys a project and rolls it back. Start at [`execute`].

pub mod canary;
pub(crate) mod crash_loops;
pub(crate) mod dry_run;
pub mod execute;
mod failed_update;
pub mod lock;
pub(crate) mod old_builds;
pub mod options;
pub mod record;
pub(crate) mod release;
pub(crate) mod replay;
pub mod rollback;
pub(crate) mod state;
pub mod up;
