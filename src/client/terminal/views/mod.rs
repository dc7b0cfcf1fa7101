//! Table rows and human-readable views of the daemon's objects, with Docker's field names.

pub mod describe;
pub mod disk_usage;
pub mod event;
pub mod history;
pub mod info;
pub mod node;
pub mod pretty;
pub mod project;
pub mod ps;
pub mod revision;
pub mod service;
pub mod source;
pub mod stats;
pub mod storage_check;
