//! The inputs of a build: contexts, base images and the files in them.

pub mod contexts;
pub(crate) mod entry;
pub(crate) mod git;
pub(crate) mod input;
pub(crate) mod layout;
pub(crate) mod links;
pub(crate) mod regular_file;
pub(crate) mod resolve;
pub(crate) mod session;
pub(crate) mod view;
