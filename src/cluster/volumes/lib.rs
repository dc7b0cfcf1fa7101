//! Manages the data that lives on a cluster's nodes: named volumes, and [`images`] that are in no registry.
//!
//! [`Volumes`] implements the user commands (`api`, `prepare`, `moving`) on the records of
//! [`orc_reconcile::volume`]. The leader keeps copies on other nodes (`standby`), and switches to them
//! (`failover`). [`in_use`] lists what a prune must keep.

pub mod adopt;
mod api;
mod failover;
mod fence;
pub mod image_need;
pub mod images;
pub mod in_use;
mod moving;
mod prepare;
mod quota;
mod remote;
mod restore;
mod standby;
mod standby_record;
mod standby_sync;
#[cfg(test)]
mod tests;
mod transfer;

pub use api::Volumes;
pub use orc_host::volume::snapshot::NodeDaemon;
pub use remote::Connect;
pub use restore::mark_restored;
