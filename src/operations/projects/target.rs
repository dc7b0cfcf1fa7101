//! The two implementations of [`Target`](crate::context::Target), and the commands that choose between them.

pub(crate) mod cluster;
pub(crate) mod commands;
pub(crate) mod host;
pub(crate) mod lifecycle;
pub(crate) mod location;
pub(crate) mod select;
