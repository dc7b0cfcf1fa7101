//! The two implementations of [`Target`](crate::deploy::execute::Target), and the commands that choose between them.

mod attached;
mod cluster;
pub mod commands;
mod host;
pub mod location;
pub mod select;

pub use attached::AttachOptions;
