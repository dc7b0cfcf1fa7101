//! The command line for Linux, macOS and Windows, with one module per command family.
//!
//! Start at [`command::main`]. A command parses its flags, makes one library call and prints the result. It
//! reaches the daemon through a [`session::Session`]. Everything that needs a daemon in the same binary is
//! behind [`endpoint::LocalDaemon`].
#![allow(
    rustdoc::broken_intra_doc_links,
    reason = "doc comments are help text, where brackets mark optional parts"
)]

mod alerts;
mod apply;
mod backup;
mod batch;
mod build;
mod client_flags;
pub mod command;
mod completion;
mod compose;
pub mod connect;
mod container;
mod context;
mod context_group;
mod deadline;
pub mod docker_compose;
mod dockerd;
pub mod endpoint;
mod env_files;
mod environment;
pub mod external;
mod filter_flag;
pub mod format_flags;
mod groups;
mod help;
mod image;
mod inspect;
mod kube;
mod man;
mod network_trace;
mod networks;
mod plugins;
mod project;
mod protection;
mod routes;
mod selection_flags;
mod service;
pub mod session;
mod source;
mod stacks;
mod swarm;
mod system;
mod target;
#[cfg(test)]
mod tests;
mod unsupported;
mod usage;
mod volume_data;
mod volume_standby;
mod volumes;
