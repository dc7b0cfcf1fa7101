//! The observed state of a project on a host or cluster, and the labels and hashes that identify its objects.

pub(crate) mod config_hash;
pub mod deployed;
pub(crate) mod digest;
pub mod labels;
pub mod loss;
pub mod names;
pub mod observe;
pub mod replicas;
pub mod stale_mounts;
pub mod standby;
pub mod target;
pub mod task_containers;
pub mod usage;
pub mod watcher;
