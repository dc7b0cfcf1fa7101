//! The build cache: keys, step results, and their import and export.

pub(crate) mod blobs;
pub(crate) mod key;
pub(crate) mod remote;
pub(crate) mod step_cache;
