//! Deploys a project to a cluster.
//!
//! `lower.rs` converts a `Project` to a `Stack`. For `orc up`, `release.rs` turns the stack into a `Plan`
//! that `converge.rs` executes. For `stack deploy`, `plan.rs` computes the changes and `deploy.rs` applies
//! them.
//!
//! Each Compose service becomes the cluster service `PROJECT_SERVICE`, built from the same `ContainerSpec` as
//! on a single host. The cluster decides where it runs.

pub mod contents;
pub mod deploy;
mod differences;
pub mod job;
pub mod lifecycle;
pub mod lower;
pub mod model;
pub mod pins;
pub mod plan;
mod ports;
pub mod position;
pub mod release;
mod resolution;
pub mod resources;
mod service;
pub mod sidecars;
pub mod sources;
pub mod steps;
pub mod volumes;
pub mod wait;
