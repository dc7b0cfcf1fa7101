//! Daemons other than the local one: their addresses, the connections to them, and contexts.

pub mod address;
pub mod context;
pub mod dockerd;
pub mod endpoint;
pub(crate) mod ssh;
pub mod tcp;
