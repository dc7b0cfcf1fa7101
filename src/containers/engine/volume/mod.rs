//! Volumes and their data.

pub(crate) mod backing;
#[cfg(test)]
mod contract;
pub(crate) mod copy;
mod csi;
mod csi_api;
mod driver;
pub(crate) mod freeze;
mod in_place;
pub(crate) mod lease;
mod local;
mod name_locks;
pub(crate) mod plugin;
mod project_files;
pub(crate) mod projection;
mod replaced;
pub(crate) mod replica;
mod rpc;
mod snapshot;
mod snapshot_api;
pub(crate) mod standby;
pub(crate) mod volume_data;
pub(crate) mod volumes;
mod writers;
