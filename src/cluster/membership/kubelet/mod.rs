//! What agents expect from a kubelet, beyond running pods: its read API, log files and device plugins.

pub(crate) mod api;
pub(crate) mod containers;
mod device_proto;
mod device_registry;
mod devices;
mod kernel;
mod log_file;
pub(crate) mod logs;
mod metrics;
pub(crate) mod services;
mod stats;
mod summary;
