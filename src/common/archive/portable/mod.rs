//! The implementation of [`crate::local`] and [`crate::project`] for a client-only build. All functions
//! block.
//!
//! It preserves contents, permission bits, modification times and symbolic links. It omits extended
//! attributes, devices and named pipes, packs hard links as copies, and unpacks everything as the current
//! user.

mod pack;
#[cfg(unix)]
mod unix;
mod unpack;
#[cfg(windows)]
mod windows;

pub(crate) use pack::{pack_files, pack_project, pack_tree};
pub(crate) use unpack::unpack;
