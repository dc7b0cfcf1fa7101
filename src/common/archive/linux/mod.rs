//! Packing and unpacking with full Linux metadata: owners, devices, hard links, holes and extended
//! attributes.
//!
//! Both directions work on directory descriptors, so concurrent changes to a tree can never redirect them
//! outside it. [`pack`] uses [`walk`], [`metadata`] and [`entries`]; [`unpack`] uses [`path`], [`contents`]
//! and [`attributes`]. [`files`] has the async entry points.

pub mod attributes;
pub mod contents;
mod creation;
pub mod entries;
pub mod files;
pub(crate) mod local;
pub mod metadata;
pub mod mirror;
pub mod pack;
mod parents;
pub mod path;
pub mod removal;
pub mod unpack;
pub mod walk;
