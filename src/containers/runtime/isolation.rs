//! The namespaces, users and privileges of a container.

pub mod capability;
pub(crate) mod confine;
pub(crate) mod lsm;
pub(crate) mod namespaces;
pub mod nsenter;
pub mod sandbox;
pub(crate) mod sysctl;
pub mod user;
pub(crate) mod user_namespace;
