//! `compose alpha`: the experimental commands of current and earlier Docker Compose versions.
//!
//! Those that have since become stable forward to the stable command.

use clap::{Args, FromArgMatches, Subcommand};
use orc_base::Error;
use orc_commands::exit::{OK, Outcome};
use orc_compose::graph;
use orc_terminal::{escape, out};

use crate::compose::generate::Generate;
use crate::compose::lifecycle::Scale;
use crate::compose::publish::Publish;
use crate::compose::watch::Watch;
use crate::project::ProjectFlags;
use crate::session::Session;

/// Run experimental Docker Compose commands
#[derive(Debug, Subcommand)]
pub(crate) enum Alpha {
    /// Generate a Graphviz graph of the project; see `orc compose graph`
    Viz(Viz),
    /// Show what a command would do; see `--dry-run`
    DryRun(DryRun),
    /// Generate a Compose file from existing containers
    Generate(Generate),
    /// Publish the project to a registry; see `orc compose publish`
    Publish(Publish),
    /// Scale services; see `orc compose scale`
    Scale(Scale),
    /// Watch files for changes; see `orc compose watch`
    Watch(Watch),
}

/// Generate a Graphviz graph of the project; see `orc compose graph`
#[derive(Debug, Args)]
pub(crate) struct Viz {
    /// Include networks (always on)
    #[arg(long)]
    networks: bool,
    /// Include ports (always on)
    #[arg(long)]
    ports: bool,
    /// Include images (always on)
    #[arg(long)]
    image: bool,
    /// Number of tabs or spaces to indent with
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    indentation_size: u8,
    /// Indent with spaces instead of tabs
    #[arg(long)]
    spaces: bool,
}

impl Viz {
    fn run(&self, flags: &ProjectFlags) -> Outcome {
        let text = graph::render(&flags.load(&[])?, graph::GraphFormat::Dot);
        let indent_char = if self.spaces { " " } else { "\t" };
        let indentation = indent_char.repeat(self.indentation_size.into());
        for line in text.lines() {
            let depth = (line.len() - line.trim_start().len()) / 2;
            let line = format!("{}{}", indentation.repeat(depth), line.trim_start());
            out::bytes(escape::text(&format!("{line}\n")).as_bytes());
        }
        Ok(OK)
    }
}

/// Show what a command would do; see `--dry-run`
#[derive(Debug, Args)]
pub(crate) struct DryRun {
    /// Command and its arguments
    #[arg(
        required = true,
        value_name = "VERB",
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    args: Vec<String>,
}

impl DryRun {
    /// Parses the arguments as a subcommand of `orc compose`.
    pub(crate) fn parse_subcommand<V: Subcommand + FromArgMatches>(&self) -> orc_base::Result<V> {
        let command =
            V::augment_subcommands(clap::Command::new("orc compose").no_binary_name(true));
        let parsed = command
            .try_get_matches_from(&self.args)
            .and_then(|mut matches| V::from_arg_matches_mut(&mut matches));
        parsed.map_err(|error| {
            let text = error.to_string();
            let first = text.lines().next().unwrap_or_default();
            Error::invalid(first.trim_start_matches("error: ").to_owned())
        })
    }
}

impl Alpha {
    /// The caller dispatches `DryRun` itself.
    pub(crate) async fn run(self, session: &Session, flags: ProjectFlags) -> Outcome {
        match self {
            Self::Viz(viz) => viz.run(&flags),
            Self::Generate(generate) => generate.run(session).await,
            Self::Publish(publish) => publish.run(session, flags).await,
            Self::Scale(scale) => scale.run(session, flags).await,
            Self::Watch(watch) => watch.run(session, flags).await,
            Self::DryRun(_) => {
                Err(Error::internal("`alpha dry-run` was not dispatched to its command").into())
            }
        }
    }
}
