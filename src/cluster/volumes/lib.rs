//! Named volumes in a cluster: tracks which node has the data, and schedules tasks there.
//!
//! Nodes report their volumes (`inventory`). Each volume on each node is a PersistentVolume (`record`),
//! maintained by `control::volume` independently of any service. The scheduler places a task with the volumes
//! that it mounts (`mounts`, `placement`). [`Volumes`] implements the user commands (`api`, `prepare`,
//! `moving`). A pod refers to a volume by name or through a PersistentVolumeClaim (`claims`). The leader keeps
//! copies on other nodes (`standby`), and switches to them (`failover`).

pub(crate) mod adopt;
mod api;
pub(crate) mod claim_placement;
pub(crate) mod claims;
pub(crate) mod csi;
mod failover;
pub mod inventory;
pub(crate) mod mounts;
mod moving;
pub(crate) mod placement;
pub(crate) mod prepare;
pub(crate) mod record;
mod remote;
pub(crate) mod restore;
pub(crate) mod service_claims;
mod standby;
mod standby_record;
mod standby_sync;
mod transfer;

pub use api::Volumes;
pub use orc_host::volume::snapshot::NodeDaemon;
pub use remote::Connect;
pub use restore::mark_restored;
