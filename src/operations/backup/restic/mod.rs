//! restic repositories, through `rustic_core`. Everything here blocks.

mod backend;
mod keys;
pub(crate) mod lock;
mod nodes;
pub(crate) mod reader;
pub(crate) mod repository;
mod retention;
pub(crate) mod tags;
pub(crate) mod writer;
