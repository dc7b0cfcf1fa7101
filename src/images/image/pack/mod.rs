//! Creates layers from a container's files; the inverse of [`crate::unpack`].
//!
//! `layer` archives an overlay upper directory, `blob` produces a layer's blob and digests in one pass, and
//! `adopt` normalizes an upper directory to match its unpacked layer. `changes` lists what a container has
//! changed. The same tree always produces the same bytes.

pub mod adopt;
pub mod blob;
pub mod changes;
pub(crate) mod compress;
pub(crate) mod exact;
pub mod layer;
pub mod manifest;
pub mod mount_stubs;

#[cfg(test)]
mod tests;
