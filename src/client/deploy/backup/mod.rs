//! The client's side of restores and clones.

mod claims;
pub mod clone;
mod directory;
pub mod editor;
pub mod environment;
mod external;
mod guards;
mod images;
pub mod in_place;
mod isolation;
pub mod namespace;
mod namespace_guards;
mod namespace_isolation;
mod namespace_outbound;
mod namespace_preflight;
mod namespace_volumes;
mod objects;
mod placement;
mod preflight;
pub mod restore;
mod scratch;
pub mod series;
pub mod session;
pub mod undo;
pub mod verify;
