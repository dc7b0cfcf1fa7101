//! The implementation of [`crate::local`] and [`crate::project`] for a client without a daemon. All functions block.
//!
//! It keeps contents, permission bits, modification times and symbolic links. It leaves out extended attributes,
//! devices and named pipes, packs hard links as copies, and unpacks everything as the current user's.

mod pack;
#[cfg(unix)]
mod unix;
mod unpack;
#[cfg(windows)]
mod windows;

pub(crate) use pack::{pack_each, pack_project, pack_tree};
pub(crate) use unpack::unpack;
