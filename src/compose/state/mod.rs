//! What exists of a project on a host or a cluster, and the labels and hashes that identify it.

pub(crate) mod config_hash;
pub mod deployed;
pub(crate) mod digest;
pub mod history;
pub mod labels;
pub mod observe;
pub mod replay;
pub mod replicas;
pub mod task_containers;
