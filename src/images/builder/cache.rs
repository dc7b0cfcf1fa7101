//! The build cache: keys, step results, their import and export, and the reasons of a miss.

pub(crate) mod blobs;
pub(crate) mod history;
pub(crate) mod key;
pub(crate) mod listing;
pub(crate) mod miss;
pub(crate) mod remote;
pub(crate) mod step_cache;
