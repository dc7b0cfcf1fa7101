//! Projects and services on a cluster: deployment, images, volumes, logs and convergence.

pub(crate) mod anonymous;
mod check;
pub mod converge;
pub mod credentials;
pub mod deployment;
pub(crate) mod events;
pub mod images;
pub mod job;
pub(crate) mod logs;
pub mod platforms;
mod prefetch;
pub(crate) mod release;
pub mod removal;
mod routes;
pub mod services;
pub mod volumes;
