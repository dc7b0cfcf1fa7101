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
pub mod containers;
mod dry_run;
pub mod execute;
pub mod files;
pub mod follow;
pub mod foreground;
mod hook_output;
pub mod kubernetes;
pub mod logs;
mod menu;
pub mod names;
pub mod one_off;
pub mod options;
pub mod pause;
pub mod pin;
pub mod programs;
pub mod providers;
pub mod publish;
pub mod remote;
pub mod revisions;
pub mod rollback;
pub mod stack;
pub mod transfer;
pub mod transform;
pub mod up;
pub mod wait;
pub mod watch;
