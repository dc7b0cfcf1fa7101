//! Parses a Dockerfile and plans its build, without any I/O.
//!
//! [`syntax`] parses the text into a [`syntax::ast::Dockerfile`] and reads `.dockerignore`. [`plan`] turns
//! the instructions into a [`graph::Plan`], the graph of steps that `orc-builder` executes. Start reading at
//! [`graph`].

pub mod chmod;
pub mod graph;
pub mod plan;
pub mod syntax;

/// The largest Dockerfile that is read from a build context.
pub const MAX_DOCKERFILE_BYTES: u64 = 4 << 20;
