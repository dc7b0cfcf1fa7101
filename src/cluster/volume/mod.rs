//! Named volumes on a cluster: which node has the data, and how tasks return to it.
//!
//! Nodes report their volumes (`inventory`). Each volume on each node is a PersistentVolume (`record`),
//! kept by `control::volume` and independent of any service. The scheduler keeps a task with the volumes
//! that it mounts (`mounts`, `placement`). [`Volumes`] serves users' commands (`api`, `prepare`, `moving`).
//! A pod reaches a volume by its name or through a PersistentVolumeClaim (`claims`).

pub(crate) mod adopt;
mod api;
pub(crate) mod claims;
pub mod inventory;
pub(crate) mod mounts;
mod moving;
pub(crate) mod placement;
pub(crate) mod prepare;
pub(crate) mod record;
mod remote;
pub(crate) mod restore;

pub use api::Volumes;
pub use remote::{Connect, NodeDaemon};
pub use restore::mark_restored;
