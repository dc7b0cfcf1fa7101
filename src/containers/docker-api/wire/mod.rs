//! The Docker API's JSON objects as structs, with only the members that orc reads or writes, spelled as in
//! Docker.
//!
//! These types hold no logic; `convert` interprets them. As in Go, an absent or `null` member has its zero
//! value.

#[macro_use]
pub(crate) mod json;

pub(crate) mod archive;
pub(crate) mod build;
pub(crate) mod cluster;
pub(crate) mod container;
pub(crate) mod device_request;
pub(crate) mod disk;
pub(crate) mod event;
pub(crate) mod exec;
pub(crate) mod host_config;
pub(crate) mod image;
pub(crate) mod message;
pub(crate) mod network;
pub(crate) mod registry;
pub(crate) mod service;
pub(crate) mod source;
pub(crate) mod stats;
pub(crate) mod system;
pub(crate) mod verbatim;
pub(crate) mod volume;
