//! Parses a Dockerfile and plans its build, without touching a file.
//!
//! [`syntax`] turns the text into instructions and reads `.dockerignore`. [`plan`] turns those into the
//! [`graph`] of steps that `orc-build` executes.

pub mod chmod;
pub mod graph;
pub mod plan;
pub mod syntax;

/// The largest Dockerfile that is read from a build context.
pub const MAX_DOCKERFILE_BYTES: u64 = 4 << 20;
