//! Deploys a project and rolls it back. Start at [`execute`].

pub mod canary;
pub(crate) mod dry_run;
pub mod execute;
pub mod lock;
pub mod options;
pub mod revisions;
pub mod rollback;
pub mod up;
