//! A project on a cluster.
//!
//! ```text
//! Project ─▶ contents ─▶ lower (pure) ─▶ Stack ─▶ plan (pure) ─▶ steps ─▶ deploy ─▶ host::swarm::Services
//! ```
//!
//! A service of the project is a service of the cluster, `PROJECT_SERVICE`, made of the same
//! `ContainerSpec` as on one machine. What runs it, and where, is the cluster's to know.

pub mod contents;
pub mod deploy;
mod differences;
pub mod job;
pub mod lower;
pub mod model;
pub mod pins;
pub mod plan;
mod ports;
pub mod position;
mod service;
pub mod settle;
pub mod sidecars;
