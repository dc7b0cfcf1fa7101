//! Runs Compose projects: all the I/O around the pure plans of `orc-compose`.
//!
//! It executes plans on an [`deploy::execute::Target`] (a host or a cluster), keeps each project's record, runs providers,
//! fetches remote files and watches local ones. It reports through `orc-terminal` and does not parse flags.
//!
//! Start reading at [`deploy::execute::ProjectContext`], which observes, plans and executes, and at
//! [`target::commands`], which implements the commands on top of it.
//!
//! ```ignore
//! let context = target::select::open(connection, options, &project, None).await?;
//! target::commands::up(&context, None, Up::default(), false, None).await?;
//! ```

pub mod attach;
pub mod backup;
pub mod connection;
pub mod containers;
pub mod data;
pub mod deploy;
pub mod files;
pub mod from_docker;
pub mod group;
mod handover;
pub mod images;
pub mod kubernetes;
pub mod protection;
pub mod providers;
pub mod remote;
pub mod routes;
pub mod scoped;
pub mod source;
pub mod stack;
pub mod target;
pub mod watch;
