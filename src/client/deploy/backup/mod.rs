//! The client's side of restores and clones.

pub mod clone;
mod directory;
mod images;
pub mod namespace;
pub mod restore;
pub mod session;
