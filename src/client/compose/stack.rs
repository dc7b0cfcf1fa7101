//! Deploys a project to a cluster.
//!
//! `lower.rs` converts a `Project` to a `Stack`. `observe.rs` describes the cluster to the planner, and
//! `release.rs` turns its decisions into a `Plan` that `converge.rs` executes.
//!
//! Each Compose service becomes the cluster service `PROJECT_SERVICE`, built from the same `ContainerSpec` as
//! on a single host. The cluster decides where it runs.

pub mod compare;
pub mod contents;
mod differences;
pub mod job;
pub mod lifecycle;
pub mod logins;
pub mod lower;
pub mod model;
pub mod objects;
mod observe;
pub mod pins;
pub mod placement;
pub mod platforms;
mod ports;
pub mod position;
pub mod release;
mod resolution;
pub mod resources;
pub mod service;
pub mod sidecars;
pub mod sources;
pub mod steps;
pub mod volumes;
pub mod writers;
