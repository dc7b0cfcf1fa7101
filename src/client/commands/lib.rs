//! Client-side operations that need several API calls, local files or a terminal.
//!
//! Functions take an [`orc_host::Host`] and plain values, report through `orc-terminal`, and are independent of CLI
//! flags. Start at [`container`] and [`attach`] for `orc run`, and at [`exit`] for the result type of
//! commands.
//!
//! ```ignore
//! let id = container::create(&*host, None, &spec, PullPolicy::Missing, false).await?;
//! let code = attach::start_attached(host, &id, &spec, StdioOptions::new(&spec)).await?;
//! ```

pub mod archive;
pub mod attach;
pub mod build;
pub mod cidfile;
pub mod cluster;
pub mod cluster_port;
pub mod container;
pub mod copy;
mod copy_paths;
pub mod exit;
pub mod image;
pub mod input;
pub mod log_search;
pub mod login;
pub mod provision;
pub mod prune;
pub mod remote;
pub mod settings;
pub mod stats;
pub mod stdio;
pub mod ufw;
