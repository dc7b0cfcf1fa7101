//! The command line: one file a family of commands.
//!
//! `command` is the list of them and leads to each. First what was typed (flags), then
//! what it means (plain values of the layers below), and only then the world: through `connect`,
//! which finds or starts the daemon. Commands decide nothing that is not about typing or printing.

pub(crate) mod apply;
pub(crate) mod batch;
pub(crate) mod build;
mod client_flags;
pub(crate) mod command;
mod completion;
pub(crate) mod compose;
pub(crate) mod connect;
pub(crate) mod container;
mod context;
pub(crate) mod endpoint;
pub(crate) mod format_flags;
pub(crate) mod groups;
pub(crate) mod help;
pub(crate) mod image;
pub(crate) mod inspect;
pub(crate) mod kube;
pub(crate) mod lab;
pub(crate) mod network_trace;
pub(crate) mod networks;
pub(crate) mod project;
mod routes;
pub(crate) mod service;
pub(crate) mod session;
pub(crate) mod stacks;
pub(crate) mod swarm;
pub(crate) mod system;
mod target;
#[cfg(test)]
mod tests;
mod unsupported;
pub(crate) mod usage;
pub(crate) mod volume_data;
mod volumes;
