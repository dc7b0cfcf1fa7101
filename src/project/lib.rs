//! Runs Compose projects: all the I/O around the pure plans of `orc-compose`.
//!
//! It executes plans on a host, deploys stacks to a cluster, keeps revisions, runs providers, fetches
//! remote files and watches local ones. It reports through `orc-ui`, and knows no flags.
//!
//! ```ignore
//! let work = Work { options, project: &project, host: connection.host().await? };
//! let _lock = work.lock(connection).await?;
//! let (wanted, seen) = work.renewing(Up::default(), false).await?;
//! up::in_background(&work, connection, wanted, seen).await?;
//! ```

pub mod actions;
pub mod bake;
pub mod connection;
mod dry_run;
pub mod execute;
pub mod follow;
pub mod foreground;
pub mod kubernetes;
mod menu;
pub mod names;
pub mod options;
pub mod pin;
pub mod programs;
pub mod providers;
pub mod remote;
pub mod revisions;
pub mod rollback;
pub mod stack;
pub mod transfer;
pub mod ufw;
pub mod up;
pub mod watch;
