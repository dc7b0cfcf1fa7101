//! Tar archives: parsing and writing the format, and packing and unpacking directory trees.
//!
//! [`stream`] decompresses, [`reader`] parses the bytes into entries and [`writer`] does the reverse.
//! Archives are untrusted, and all bounds are in [`limits`]. [`pipe`] connects this blocking code to async
//! callers.
//!
//! Clients start at [`local`] and [`project`]. With the feature `linux`, which the daemon enables, those use
//! the module of that name. Otherwise they use `portable`, which preserves fewer attributes.

pub mod compression;
pub mod entry;
pub mod frames;
pub mod header;
pub mod limits;
#[cfg(feature = "linux")]
pub mod linux;
pub mod local;
pub mod name;
pub mod options;
pub mod pax;
pub mod pipe;
#[cfg(any(test, not(feature = "linux")))]
mod portable;
pub mod project;
pub mod reader;
pub mod sparse;
pub mod stream;
#[cfg(test)]
#[cfg(feature = "linux")]
mod tests;
pub mod window;
pub mod writer;

// Only `portable` needs it, and a dependency cannot be tied to the absence of a feature.
#[cfg(feature = "linux")]
use cap_std as _;
