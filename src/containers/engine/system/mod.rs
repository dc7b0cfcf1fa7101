//! The host: its description, diagnostics, resource usage and events.

pub(crate) mod doctor;
pub(crate) mod events;
pub(crate) mod host_file;
pub(crate) mod in_flight;
pub(crate) mod info;
pub(crate) mod pod_files;
pub(crate) mod pressure;
pub(crate) mod usage;
