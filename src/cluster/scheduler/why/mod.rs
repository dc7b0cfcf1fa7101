//! Implements `orc why`: explains why a pod runs where it does, or why it is pending.
//!
//! `explain_placement` reads the cluster once, and the rest is pure: `find` resolves a name to pods, `trace`
//! lists a pod's lifecycle stages, and `explain` formats the result. Node rejections come from the scheduler
//! itself ([`crate::unschedulable`]), so they match what it would decide now.

pub(crate) mod explain;
pub(crate) mod find;
mod query;
mod trace;

pub use query::{Placement, explain_placement};
