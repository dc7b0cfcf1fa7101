//! Static pods: pods that run from the files of a directory, with or without the API server.

pub(crate) mod apply;
pub(crate) mod mirror;
pub(crate) mod state;
