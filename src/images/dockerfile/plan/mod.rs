//! Turns a Dockerfile into a graph of steps. Planning is pure: it does no I/O.
//!
//! The caller first gets the images and contexts that the build needs from [`planner::required_sources`], and
//! resolves their configs. It repeats this until nothing new is needed, because the `ONBUILD` triggers of a
//! base image can add sources. It then calls [`planner::plan`].
//!
//! `arguments` evaluates `ARG`, and `stages` resolves the dependencies between stages. `walk` holds the state
//! of a stage while `stage` iterates over its instructions, for which `run` and `copy` create steps.
//! `findings` collects the build check warnings.

mod arguments;
mod copy;
mod findings;
mod lint;
pub mod options;
pub mod planner;
mod run;
mod stage;
mod stages;
mod steps;
#[cfg(test)]
mod tests;
mod text;
mod walk;
