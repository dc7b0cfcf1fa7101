//! The client's side of Compose projects. It gathers inputs, and the daemon does the rest in a [job](orc_compose::job).
//!
//! It fetches remote files, builds, pulls, sends files, runs providers, asks the user, follows logs and watches files. It
//! reports through `orc-terminal` and does not parse flags. Start reading at [`submit`].
//!
//! ```ignore
//! let context = select::open(connection, options, &project, None).await?;
//! context.submit(Change::Apply(Up::default(), Command::Up)).await?;
//! ```

pub mod attach;
pub mod backup;
mod built;
pub mod commands;
pub mod connection;
pub mod containers;
pub mod context;
pub mod from_docker;
pub mod group;
pub mod images;
pub mod kubernetes;
pub mod old_code;
pub mod options;
pub mod programs;
pub mod protection;
pub mod remote;
pub mod routes;
pub mod scoped;
pub mod select;
pub mod source;
pub mod stack;
pub mod submit;
pub mod watch;
pub mod worktree;
