//! What a client reads about the services of a cluster: their events, logs, jobs and convergence.

pub mod converge;
pub(crate) mod events;
pub(crate) mod job;
pub(crate) mod logs;
pub mod services;
