//! Translates a pod into engine specs for its sandbox, containers and volumes.
//!
//! These functions do no I/O: `inputs` holds what they need besides the pod. An unsupported setting is
//! reported, never silently ignored.

mod claims;
pub(crate) mod container;
pub(crate) mod content;
pub(crate) mod devices;
pub(crate) mod downward_api;
pub(crate) mod env;
pub(crate) mod env_file;
pub(crate) mod expand;
pub(crate) mod inputs;
pub(crate) mod links;
pub(crate) mod mounts;
pub(crate) mod resources;
pub(crate) mod sandbox;
pub(crate) mod security;
#[cfg(test)]
mod tests;
pub(crate) mod volumes;
