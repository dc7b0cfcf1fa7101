//! Volumes of CSI drivers. The engine calls the Node service, and a driver's own sidecars call the rest.

mod fs_group;
mod kubelet_dir;
pub(super) mod proto;
mod registry;
pub(crate) mod volumes;
