//! `compose lint`: reports problems in the Compose files, each with its location and a fix.

use clap::{Args, ValueEnum};
use orc_commands::exit::{OK, Outcome};
use orc_compose::lint;
use orc_compose::load::LoadOptions;
use orc_terminal::{escape, out};

use crate::project::ProjectFlags;

/// The exit code when there are findings. Errors use the same code.
const EXIT_FINDINGS: u8 = 1;

/// Output formats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Format {
    /// Human-readable text
    #[default]
    Text,
    /// JSON
    Json,
}

/// Check the Compose files for problems
///
/// Each finding gives its rule, file, line and column, and a fix. To disable rules, set
/// `x-orc-lint: {ignore: [rule, …]}` at the top level of a file or in a service. Exits with 0 if there
/// are no findings, otherwise with 1.
#[derive(Debug, Args)]
pub(crate) struct Lint {
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

impl Lint {
    /// Does not connect to the daemon.
    pub(crate) fn run(&self, flags: &ProjectFlags) -> Outcome {
        let findings = flags.with_keys(
            LoadOptions {
                defer_checks: false,
                worktree: None,
                ..flags.load_options(&[])?
            },
            lint::lint,
        )?;
        match self.format {
            Format::Json => out::bytes(lint::to_json(&findings).as_bytes()),
            Format::Text => {
                for finding in &findings {
                    out::bytes(escape::text(&finding.to_string()).as_bytes());
                }
            }
        }
        Ok(match findings.is_empty() {
            true => OK,
            false => EXIT_FINDINGS,
        })
    }
}
