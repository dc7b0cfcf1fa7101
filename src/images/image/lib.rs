//! The image store: pulls, pushes, imports, exports and unpacks OCI images.
//!
//! Start at [`images::Images`], the public API. [`store`] has the blobs, unpacked layers and tags on disk.
//! [`transfer`] talks to registries, [`archive`] implements `save` and `load`, and [`serve`] is the built-in
//! registry. Of containers, this crate knows only their IDs.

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
