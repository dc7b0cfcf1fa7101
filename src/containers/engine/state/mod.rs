//! The records on disk, and recovery from them.

pub(crate) mod check;
pub(crate) mod formats;
pub(crate) mod records;
pub(crate) mod recover;
pub(crate) mod store;
