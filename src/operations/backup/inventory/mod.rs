//! Finds the data of a project or namespace, and the nodes that have it.

pub(crate) mod coverage;
pub(crate) mod gaps;
pub(crate) mod guards;
pub(crate) mod identity;
pub(crate) mod namespace;
mod owners;
pub(crate) mod project;
mod volumes;
