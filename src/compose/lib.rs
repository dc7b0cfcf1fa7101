//! From Compose files to a running project.
//!
//! [`load::load`] turns files into a [`model::Project`], [`crate::state::observe::observe`] looks at a machine
//! once, [`plan::plan`] decides what has to happen, and [`converge::converge`] does it through the
//! `Host`. [`one_off::one_off`] prepares `run`, [`crate::output::render::render`] prints the canonical project.
//! Only this crate knows YAML and the Compose Specification.

pub mod converge;
pub mod graph;
pub mod image_build;
pub mod lint;
pub mod load;
pub mod lower;
pub mod model;
pub mod one_off;
pub mod output;
pub mod plan;
pub mod provider;
mod spec;
pub mod stack;
pub mod state;
#[cfg(test)]
mod tests;
pub mod watch;
pub mod yaml;

pub use crate::lower::mounts::creates_source;
