//! Point-in-time snapshots of directory trees on any file system, and block-level deltas between them.
//!
//! A snapshot is a list of entries in memory, and copies of the files that are likely to change. All functions
//! block.
//!
//! ```ignore
//! let mut capture = Capture::begin(trees, spool, None)?; // while the writers run
//! freeze();
//! capture.scan(Some(deadline))?;
//! thaw();
//! capture.finish().export(0, &mut out)?;
//! ```

mod blocks;
mod capture;
pub mod delta;
pub mod frames;
mod snapshot;
#[cfg(test)]
mod tests;

pub use blocks::check_space;
pub use capture::Capture;
pub use snapshot::{HardLinks, Snapshot, SnapshotEntry, Tree};
