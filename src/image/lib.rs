//! From a name to a directory: what pulls, keeps, unpacks, stacks and gives away images.
//!
//! [`images::Images`] is the face. Below it, from the ground up: checked names (`digest`,
//! `reference`), blobs on disk (`content`), unpacked layers (`layers`, `unpack`), the record of what
//! is an image (`store`), and what brings images in and out (`transfer`, `archive`). It knows
//! nothing of containers but their ids.

pub mod archive;
#[cfg(test)]
mod format_tests;
pub mod image;
pub mod images;
pub mod pack;
pub mod serve;
pub mod store;
pub mod transfer;
pub mod unpack;
