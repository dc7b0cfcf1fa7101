//! `orc secret` and `orc config`, which share their subcommands. The value of a secret is never displayed.

use clap::{Args, Subcommand};
use orc_base::Error;
use orc_commands::exit::{OK, Outcome};
use orc_commands::input;
use orc_docker_api::{Filters, swarm_filter};
use orc_host::container::Content;
use orc_host::swarm::{SourceKind, SourceSpec, find};
use orc_notation::flags::env;
use orc_terminal::{out, views};

use crate::batch::for_each;
use crate::format_flags::{FormatFlags, Listing};
use crate::inspect::{self, InspectFlags};
use crate::session::Session;

/// Larger than any secret or config that a cluster accepts.
const MAX_BYTES: u64 = 2 << 20;

/// Verbs of secrets and configs alike.
#[derive(Debug, Subcommand)]
pub(crate) enum SecretOrConfigCommand {
    /// Create from a file or standard input
    Create(Create),
    /// Show details; the value of a secret is never shown
    Inspect(Inspect),
    /// List secrets or configs
    #[command(visible_alias = "list")]
    Ls(List),
    /// Remove secrets or configs
    #[command(visible_alias = "remove")]
    Rm(Remove),
}

impl SecretOrConfigCommand {
    pub(crate) async fn run(self, session: &Session, kind: SourceKind) -> Outcome {
        match self {
            Self::Create(command) => command.run(session, kind).await,
            Self::Inspect(command) => command.run(session, kind).await,
            Self::Ls(command) => command.run(session, kind).await,
            Self::Rm(command) => command.run(session, kind).await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Set a label
    #[arg(short, long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Render the content for each task as a template: golang
    #[arg(long, value_name = "DRIVER")]
    template_driver: Option<String>,
    /// Name of the secret or config
    name: String,
    /// File to read, or - for standard input
    #[arg(default_value = "-")]
    file: String,
}

impl Create {
    async fn run(self, session: &Session, kind: SourceKind) -> Outcome {
        let spec = SourceSpec {
            name: self.name,
            labels: env::parse_pairs("label", &self.label)?,
            data: Content(input::read(&self.file, MAX_BYTES)?),
            is_template: orc_host::swarm::is_template_driver(self.template_driver.as_deref())?,
        };
        let services = session.membership().await?.services().await?;
        out::line(&services.create_source(kind, &spec).await?);
        Ok(OK)
    }
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Filter by name=…, id=… or label=…
    #[arg(short, long, value_name = "FILTER", value_parser = crate::filter_flag::parse)]
    filter: Vec<String>,
    #[command(flatten)]
    format: FormatFlags,
    /// Print only IDs
    #[arg(short, long)]
    quiet: bool,
}

impl List {
    async fn run(self, session: &Session, kind: SourceKind) -> Outcome {
        let (listing, columns) = match kind {
            SourceKind::Secret => (Listing::Secrets, views::source::SECRET_COLUMNS),
            SourceKind::Config => (Listing::Configs, views::source::CONFIG_COLUMNS),
        };
        let format = self.format.parse_for(listing)?;
        let services = session.membership().await?.services().await?;
        let mut objects = services.list_sources(kind).await?;
        swarm_filter::retain_sources(&mut objects, Filters::from_flags(&self.filter))?;
        if self.quiet {
            objects.iter().for_each(|source| out::line(&source.id));
            return Ok(OK);
        }
        let now = session.now();
        let row = |source| views::source::row(source, now);
        let rows: Vec<_> = objects.iter().map(row).collect();
        format.print(columns, &rows)?;
        Ok(OK)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Inspect {
    #[command(flatten)]
    flags: InspectFlags,
    /// Names or IDs
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
}

impl Inspect {
    async fn run(self, session: &Session, kind: SourceKind) -> Outcome {
        if !self.flags.is_pretty() {
            let kind = match kind {
                SourceKind::Secret => inspect::Kind::Secret,
                SourceKind::Config => inspect::Kind::Config,
            };
            return self.flags.show(session, kind, &self.names).await;
        }
        let services = session.membership().await?.services().await?;
        let objects = services.list_sources(kind).await?;
        let object = |name: &String| {
            let found = find(&objects, name, |object| (&object.id, &object.spec.name));
            let found = found.ok_or_else(|| not_found(kind, name))?;
            Ok(views::source::pretty(found))
        };
        inspect::print_pretty(self.names.iter().map(object))
    }
}

fn not_found(kind: SourceKind, name: &str) -> Error {
    let kind = match kind {
        SourceKind::Secret => "secret",
        SourceKind::Config => "config",
    };
    Error::not_found(format!("{kind} `{name}` not found"))
}

#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// Names or IDs
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
}

impl Remove {
    async fn run(self, session: &Session, kind: SourceKind) -> Outcome {
        let services = &session.membership().await?.services().await?;
        for_each(&self.names, |name| async move {
            services.remove_source(kind, &name).await.map(|()| name)
        })
        .await
    }
}
