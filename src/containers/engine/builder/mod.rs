//! Image builds, and the containers that run their `RUN` steps.

pub(crate) mod builds;
mod priority;
pub(crate) mod running_builds;
mod shells;
pub(crate) mod ssh_agents;
pub(crate) mod steps;
pub(crate) mod stubs;
