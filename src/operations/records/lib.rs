//! What the daemon's services share: their view of the [`Daemon`], and what they store on a host or in its cluster.
//! [`Records`] are those of backups and Git sources, and [`ProjectRecords`] those of Compose projects.

mod copies;
mod daemon;
mod project;
mod secrets;
mod store;

pub use copies::{Copies, Document};
pub use daemon::Daemon;
pub use project::{ProjectRecords, Sharing};
pub use store::{Records, Stored};
