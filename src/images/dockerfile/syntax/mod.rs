//! The Dockerfile language: parsing, variable expansion, and the effect of instructions on an image config.
//!
//! This module does no I/O. It follows BuildKit's Dockerfile frontend 1.x
//! (<https://docs.docker.com/reference/dockerfile/>).
//!
//! ```text
//! text ─► lines (comments, continuations, heredocs) ─► parse (flags, arguments) ─► ast
//! ast ─► expand ─► apply ─► config
//! ```
//!
//! The `parse-dockerfile` crate (0.1.9) is not sufficient. It stops at the first error and leaves flags,
//! pairs and expansion to its caller. More importantly, it accepts a heredoc only as the whole command
//! (`RUN cat <<EOF >file`, `3<<B` and quoted names are errors), splits quoted flags at spaces, and cannot
//! locate an empty continuation line.
//!
//! Turning a whole file into a build is the job of `plan`.

pub mod apply;
mod arguments;
pub mod ast;
pub mod checks;
pub mod environment;
pub mod expand;
mod flags;
pub(crate) mod heredoc;
pub mod ignore;
mod instructions;
pub mod lexer;
mod lines;
pub mod mount;
pub mod parse;
pub mod paths;
mod pattern;
pub(crate) mod ports;
pub mod source;
mod style;
