//! The replicated store, built on openraft. No openraft type is exposed outside this module.

mod compaction;
mod format;
#[cfg(test)]
mod format_tests;
#[cfg(feature = "fuzz")]
pub(crate) mod fuzz;
mod leader;
mod log;
mod members;
mod message;
mod network;
mod options;
mod pending;
mod read_scope;
mod reads;
mod receive;
mod recovery;
mod rpc;
mod state_machine;
mod store;
#[cfg(test)]
mod tests;
mod types;

pub use members::{Member, Role, Status};
pub use options::{ClusterId, Options, Timing};
pub use read_scope::share_read_index;
pub use recovery::{Backup, LogPosition, RecoveryReport, Survivor, recover, restore, verify};
pub use store::RaftStore;
