//! Loads Compose files, and plans and applies the changes that deploy a project.
//!
//! [`load::load`] turns files into a [`model::Project`]. [`state::observe::observe`] reads the host's state
//! once, [`plan::plan`] computes the steps, and [`converge::converge`] executes them through the `Host` trait.
//! [`stack`] does the same for a cluster, and [`output`] prints the canonical project. Start reading in that
//! order. [`record`] is what the daemon stores about a project.

pub mod converge;
pub mod copy;
pub mod document;
pub mod events;
pub mod grants;
pub mod graph;
pub mod image_build;
pub mod job;
pub mod key_files;
pub mod lint;
pub mod load;
pub mod lower;
pub mod model;
pub mod one_off;
pub mod outdated;
pub mod output;
pub mod plan;
pub mod provider;
pub mod record;
mod spec;
pub mod stack;
pub mod state;
#[cfg(test)]
mod tests;
pub mod watch;
pub mod worktree;
pub mod yaml;

pub use crate::lower::mounts::creates_source;
