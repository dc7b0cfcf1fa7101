//! The interface to one host: plain data and `trait Host`.
//!
//! Compose and the cluster's node agent speak to a machine only through [`Host`]. The engine
//! implements it in process, the Docker API client over a socket, and the fake in memory; one
//! contract suite ([`contract`]) runs against all three. Wire formats and system calls stay behind
//! the implementers.

mod api;
pub mod archive;
pub mod block_io;
pub mod build_session;
pub mod cluster;
pub mod container;
#[cfg(feature = "fake")]
pub mod contract;
pub mod device_request;
pub mod doctor;
pub mod endpoints;
pub mod event;
pub mod exec;
#[cfg(feature = "fake")]
pub mod fake;
pub mod image;
pub mod image_build;
pub mod in_use;
pub mod ingress;
pub mod isolation;
pub mod label;
pub mod network;
pub mod origin;
pub mod platform;
pub mod policy;
pub mod progress;
pub mod project_files;
pub mod proxy;
pub mod prune;
pub mod registry;
pub mod sandbox;
pub mod stats;
pub mod stop;
pub mod storage;
pub mod stream;
pub mod swarm;
pub mod system;
pub mod system_mounts;
pub mod telemetry;
pub mod trace;
pub mod unused;
pub mod update;
pub mod volume;
mod volume_driver;

pub use crate::api::{
    Containers, Execs, Files, Host, Images, Networks, Registries, Sandboxes, System, Volumes,
};
