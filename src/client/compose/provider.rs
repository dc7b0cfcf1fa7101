//! Providers: local programs that manage a service or model in place of containers.
//!
//! They follow docker compose's protocol (its `docs/extension.md`). The program is called with `compose up`,
//! `down` or `stop`, prints one JSON object per line (`message.rs`), may describe its options through
//! `compose metadata` (`metadata.rs`), and exports variables to dependent services (`variables.rs`). The
//! `docker-model` plugin prepares models (`models.rs`).
//!
//! Everything is pure except `run.rs`, which calls programs through [`ProgramRunner`]. The CLI finds and
//! starts them, so they run on the client.

pub mod invocation;
pub(crate) mod message;
pub mod metadata;
pub mod models;
pub(crate) mod run;
pub mod variables;

use futures_util::future::BoxFuture;
use orc_base::{Error, Result};

use crate::provider::invocation::Invocation;

/// Runs external programs on the client.
pub trait ProgramRunner: Send + Sync {
    /// Runs a program to completion. `on_line` receives each line of standard output; if it fails, the
    /// program is terminated. A non-zero exit code is an error that includes the tail of standard error.
    /// Output size, line length and run time are bounded.
    fn run<'a>(
        &'a self,
        invocation: &'a Invocation,
        on_line: &'a mut (dyn FnMut(&str) -> Result<()> + Send),
    ) -> BoxFuture<'a, Result<()>>;
}

/// A runner that always fails, for plans without provider steps.
#[derive(Debug, Clone, Copy)]
pub struct NoProgramRunner;

impl ProgramRunner for NoProgramRunner {
    fn run<'a>(
        &'a self,
        invocation: &'a Invocation,
        _: &'a mut (dyn FnMut(&str) -> Result<()> + Send),
    ) -> BoxFuture<'a, Result<()>> {
        let text = format!(
            "cannot run `{}`: external commands are not supported here",
            invocation.program
        );
        Box::pin(async { Err(Error::unsupported(text)) })
    }
}
