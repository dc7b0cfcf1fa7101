//! What backups and Git sources share: their view of the [`Daemon`], and [`Records`] that are stored on a host or in
//! its cluster.

mod daemon;
mod store;

pub use daemon::Daemon;
pub use store::{Records, Stored};
