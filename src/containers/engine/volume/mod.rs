//! Volumes and their data.

mod backing;
#[cfg(test)]
mod contract;
pub(crate) mod copy;
mod csi;
mod csi_api;
mod driver;
mod file_system;
pub(crate) mod freeze;
mod in_place;
pub(crate) mod lease;
mod local;
mod mount_helper;
mod name_locks;
mod nfs;
pub(crate) mod plugin;
mod project_files;
pub(crate) mod projection;
mod replaced;
pub(crate) mod replica;
mod rpc;
pub(crate) mod sent;
mod snapshot;
mod snapshot_api;
pub(crate) mod standby;
pub(crate) mod volume_data;
pub(crate) mod volumes;
mod writers;
