//! restic repositories, through `rustic_core`. Everything here blocks.

mod backend;
mod keys;
mod nodes;
pub(crate) mod reader;
pub(crate) mod repository;
pub(crate) mod writer;
