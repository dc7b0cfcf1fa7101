//! Volumes of CSI drivers. The engine calls the Node service, and a driver's own sidecars call the rest.

pub(super) mod fs_group;
pub(super) mod kubelet_dir;
pub(super) mod proto;
mod registry;
pub(crate) mod volumes;
