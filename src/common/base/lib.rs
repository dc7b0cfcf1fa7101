//! Utilities that all crates share: errors, time, identifiers, units, atomic files and OS differences.
//!
//! Start at [`Error`] with [`Context`], and at [`Clock`]. Nothing here knows what a container is. Code belongs
//! in this crate only if two crates that do not depend on each other need it.

#[cfg(target_os = "linux")]
pub mod bridge_net;
mod checksum;
pub mod clock;
pub mod commit;
pub mod dirs;
pub mod duty;
pub mod error;
pub mod escape;
pub mod failpoint;
pub mod format;
pub mod fs;
pub mod http_time;
pub mod id;
pub mod metrics;
pub mod name;
pub mod os;
pub mod path;
mod random_name;
pub mod redact;
pub mod release;
pub mod revision;
pub mod route;
pub mod schedule;
pub mod server;
pub mod sockets;
pub mod spelling;
#[cfg(target_os = "linux")]
pub mod stall;
pub mod subnet;
pub mod task;
pub mod text;
pub mod units;
pub mod url;
pub mod words;

pub use crate::clock::{Clock, Time};
pub use crate::error::{Context, Error, Kind, Result};
pub use crate::id::Id;
pub use crate::name::Name;
pub use crate::random_name::random_name;

/// Reports that the calling test, or a part of it, cannot run on this host. `make test` lists these lines.
#[cfg(feature = "fake")]
pub fn skip_test(reason: &str) {
    use std::io::Write as _;
    let thread = std::thread::current();
    let line = format!("SKIPPED {}: {reason}\n", thread.name().unwrap_or_default());
    // The test harness captures `eprintln!`.
    let _ = std::io::stderr().write_all(line.as_bytes());
}
