//! Volumes and their data.

pub(crate) mod backing;
pub(crate) mod copy;
pub(crate) mod freeze;
mod in_place;
pub(crate) mod lease;
pub(crate) mod plugin;
mod project_files;
pub(crate) mod projection;
pub(crate) mod replica;
mod snapshot;
mod snapshot_api;
mod standby;
pub(crate) mod volume_data;
pub(crate) mod volumes;
