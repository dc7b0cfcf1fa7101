//! `compose graph`: draws the project's services and their dependencies.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use orc_base::Context;
use orc_commands::exit::{OK, Outcome};
use orc_compose::graph::{self, GraphFormat};
use orc_terminal::{escape, out};

use crate::project::ProjectFlags;

/// Graph formats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Format {
    /// Text tree for the terminal
    #[default]
    Text,
    /// Graphviz DOT
    Dot,
    /// Mermaid diagram for Markdown
    Mermaid,
    /// SVG image
    Svg,
}

/// Show a graph of services, dependencies, networks and volumes
#[derive(Debug, Args)]
pub(crate) struct Graph {
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    /// Write to a file instead of standard output
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
}

impl Graph {
    /// Does not connect to the daemon.
    pub(crate) fn run(&self, flags: &ProjectFlags) -> Outcome {
        let format = match self.format {
            Format::Text => GraphFormat::Text,
            Format::Dot => GraphFormat::Dot,
            Format::Mermaid => GraphFormat::Mermaid,
            Format::Svg => GraphFormat::Svg,
        };
        let text = graph::render(&flags.load(&[])?, format);
        match &self.output {
            Some(path) => {
                std::fs::write(path, text).context(|| format!("write {}", path.display()))?;
            }
            None => out::bytes(escape::text(&text).as_bytes()),
        }
        Ok(OK)
    }
}
