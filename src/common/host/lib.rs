//! The interface to one host: the [`Host`] trait and its plain data types.
//!
//! Compose and the cluster's node agent use only this trait. The engine implements it in process, the Docker
//! API client over a socket, and `fake` in memory. The test suite in `contract` runs against all three. Wire
//! formats and system calls stay in the implementations.
//!
//! Start at [`Containers`] and [`container::ContainerSpec`]. [`swarm`] has the same for a cluster.

mod api;
pub mod backup;
pub mod container;
#[cfg(feature = "fake")]
pub mod contract;
pub mod event;
pub mod exec;
#[cfg(feature = "fake")]
pub mod fake;
pub mod image;
pub mod image_owner;
pub mod ingress;
pub mod journal;
pub mod label;
pub mod network;
pub mod progress;
pub mod storage;
pub mod stream;
pub mod swarm;
pub mod system;
pub mod telemetry;
pub mod volume;

pub use crate::api::{
    Containers, Execs, Files, Host, Images, Networks, Registries, Sandboxes, System, Volumes,
};
