//! What exists of a project on a host, and the labels and hashes that identify it.

pub(crate) mod config_hash;
pub(crate) mod digest;
pub mod history;
pub mod labels;
pub mod observe;
