//! The store over openraft, which nothing outside of this directory knows.

mod calls;
mod compaction;
mod format;
#[cfg(test)]
mod format_tests;
#[cfg(feature = "fuzz")]
pub(crate) mod fuzz;
mod lead;
mod log;
mod machine;
mod members;
mod message;
mod network;
mod options;
mod pending;
mod reads;
mod receive;
mod repair;
mod store;
#[cfg(test)]
mod tests;
mod types;

pub use members::{Member, Role, Status};
pub use options::{ClusterId, Options, Timing};
pub use repair::{Backup, Extent, Lost, Survivor, recover, restore, verify};
pub use store::RaftStore;
