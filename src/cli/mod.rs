//! The command line: one file a family of commands.
//!
//! `command` is the list of them and leads to each. First what was typed (flags and `parse`), then
//! what it means (plain values of the layers below), and only then the world: through `connect`,
//! which finds or starts the daemon. Commands decide nothing that is not about typing or printing.

pub(crate) mod apply;
pub(crate) mod build;
pub(crate) mod build_context;
pub(crate) mod build_flags;
mod build_images;
pub(crate) mod build_output;
pub(crate) mod cidfile;
pub(crate) mod cluster;
pub(crate) mod command;
pub(crate) mod commit;
mod completion;
pub(crate) mod compose;
pub(crate) mod connect;
pub(crate) mod cp;
pub(crate) mod daemon;
pub(crate) mod describe;
mod disk;
mod doctor;
pub(crate) mod each;
pub(crate) mod exec;
pub(crate) mod failure;
pub(crate) mod flags;
pub(crate) mod format_flags;
pub(crate) mod groups;
pub(crate) mod health_flags;
pub(crate) mod help;
pub(crate) mod images;
pub(crate) mod inspect;
pub(crate) mod kube;
pub(crate) mod lab;
pub(crate) mod lifecycle;
pub(crate) mod limit_flags;
pub(crate) mod log_flags;
pub(crate) mod login;
pub(crate) mod logs;
pub(crate) mod look;
pub(crate) mod manifests;
pub(crate) mod networks;
pub(crate) mod nodes;
pub(crate) mod parse;
pub(crate) mod place;
mod platform;
pub(crate) mod project;
pub(crate) mod prompt;
mod prune;
pub(crate) mod ps;
pub(crate) mod pull;
mod recovery;
mod refused;
pub(crate) mod registry;
mod registry_auth;
pub(crate) mod run;
pub(crate) mod service;
pub(crate) mod session;
pub(crate) mod sources;
pub(crate) mod spec;
pub(crate) mod stacks;
pub(crate) mod start;
pub(crate) mod stats;
pub(crate) mod stdio;
#[cfg(test)]
mod surface;
pub(crate) mod swarm;
pub(crate) mod system;
pub(crate) mod target;
pub(crate) mod transfer;
mod trust;
mod ufw;
mod update;
pub(crate) mod usage;
mod user_settings;
pub(crate) mod volumes;
pub(crate) mod why;
