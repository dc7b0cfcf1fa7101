//! `secret …` and `config …`: the same verbs for both. What is in a secret is never shown again.

use clap::{Args, Subcommand};
use orc_base::{Context, Error, Result};
use orc_host::container::Content;
use orc_host::swarm::{Source, SourceKind, SourceSpec, find};

use crate::cli::describe::ago;
use crate::cli::each::each;
use crate::cli::failure::{OK, Outcome};
use crate::cli::format_flags::FormatFlags;
use crate::cli::inspect::{InspectFlags, One};
use crate::cli::parse::{env, filter};
use crate::cli::session::Session;
use orc_ui::format::{Column, Row};
use orc_ui::out;
use orc_ui::outline::Outline;

/// More than any cluster takes of one.
const MAX_BYTES: u64 = 2 << 20;

/// Verbs of secrets and configs alike.
#[derive(Debug, Subcommand)]
pub(crate) enum Sources {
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

impl Sources {
    /// Leads to the verb.
    pub(crate) async fn run(self, session: &Session, kind: SourceKind) -> Outcome {
        match self {
            Self::Create(verb) => verb.run(session, kind).await,
            Self::Inspect(verb) => verb.run(session, kind).await,
            Self::Ls(verb) => verb.run(session, kind).await,
            Self::Rm(verb) => verb.run(session, kind).await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Set a label
    #[arg(short, long, value_name = "KEY=VALUE")]
    label: Vec<String>,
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
            labels: env::pairs("label", &self.label)?,
            data: Content(read(&self.file)?),
        };
        let services = session.membership().await?.services().await?;
        out::line(&services.create_source(kind, &spec).await?);
        Ok(OK)
    }
}

/// What is in a file, or in standard input.
fn read(file: &str) -> Result<Vec<u8>> {
    use std::io::Read;

    if file != "-" {
        return orc_base::fs::read_limited(std::path::Path::new(file), MAX_BYTES);
    }
    let mut bytes = Vec::new();
    std::io::stdin()
        .lock()
        .take(MAX_BYTES + 1)
        .read_to_end(&mut bytes)
        .context(|| "read standard input")?;
    match bytes.len() as u64 > MAX_BYTES {
        true => Err(Error::invalid(format!(
            "standard input exceeds {MAX_BYTES} bytes"
        ))),
        false => Ok(bytes),
    }
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Filter by name=…, id=… or label=…
    #[arg(short, long, value_name = "FILTER")]
    filter: Vec<String>,
    #[command(flatten)]
    format: FormatFlags,
    /// Print only IDs
    #[arg(short, long)]
    quiet: bool,
}

const CONFIGS: &[Column] = &[
    ("ID", "ID"),
    ("NAME", "Name"),
    ("CREATED", "CreatedAt"),
    ("UPDATED", "UpdatedAt"),
];

/// The cluster keeps all secrets itself, so none has a driver.
const SECRETS: &[Column] = &[
    ("ID", "ID"),
    ("NAME", "Name"),
    ("DRIVER", "Driver"),
    ("CREATED", "CreatedAt"),
    ("UPDATED", "UpdatedAt"),
];

impl List {
    async fn run(self, session: &Session, kind: SourceKind) -> Outcome {
        let wanted = filter::named(&self.filter, &["name", "id"])?;
        let format = self.format.read()?;
        let services = session.membership().await?.services().await?;
        let mut found = services.list_sources(kind).await?;
        found.retain(|source| {
            wanted.labels_match(&source.spec.labels)
                && wanted.field_matches("name", |name| source.spec.name.starts_with(name))
                && wanted.field_matches("id", |id| source.id.starts_with(id))
        });
        if self.quiet {
            found.iter().for_each(|source| out::line(&source.id));
            return Ok(OK);
        }
        let now = session.now();
        let row = |source: &Source| {
            let labels = source.spec.labels.iter();
            let labels: Vec<String> = labels
                .map(|(key, value)| format!("{key}={value}"))
                .collect();
            Row {
                labels: source.spec.labels.clone(),
                ..Row::default()
            }
            .with("CreatedAt", ago(source.created, now))
            .with("Driver", "")
            .with("ID", source.id.clone())
            .with("Labels", labels.join(","))
            .with("Name", source.spec.name.clone())
            .with("UpdatedAt", ago(source.updated, now))
        };
        let rows: Vec<_> = found.iter().map(row).collect();
        let columns = match kind {
            SourceKind::Secret => SECRETS,
            SourceKind::Config => CONFIGS,
        };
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
        let services = session.membership().await?.services().await?;
        let all = services.list_sources(kind).await?;
        let one = |name: &String| {
            let found = find(&all, name, |one| (&one.id, &one.spec.name));
            let found = found.ok_or_else(|| missing(kind, name))?;
            Ok(One {
                json: orc_docker::inspect::source(found)?,
                pretty: pretty(found),
            })
        };
        self.flags.show(self.names.iter().map(one).collect())
    }
}

fn missing(kind: SourceKind, name: &str) -> Error {
    let kind = match kind {
        SourceKind::Secret => "secret",
        SourceKind::Config => "config",
    };
    Error::not_found(format!("{kind} `{name}` not found"))
}

fn pretty(source: &Source) -> String {
    let spec = &source.spec;
    let mut page = Outline::default();
    page.say("ID", &source.id).say("Name", &spec.name);
    let labels = spec.labels.iter();
    page.list(
        "Labels",
        labels.map(|(key, value)| format!("{key}={value}")),
    );
    page.say("Created at", &source.created.to_string());
    page.say("Updated at", &source.updated.to_string());
    let text = String::from_utf8_lossy(&spec.data.0);
    page.list("Data", text.lines().map(str::to_owned));
    page.text()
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
        each(&self.names, |name| async move {
            services.remove_source(kind, &name).await.map(|()| name)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use orc_base::Time;

    use super::*;

    #[test]
    fn shown_line_by_line() {
        let source = Source {
            id: "ab1".into(),
            version: 1,
            created: Time::EPOCH,
            updated: Time::EPOCH,
            spec: SourceSpec {
                name: "one".into(),
                data: Content(b"a\nb".to_vec()),
                ..SourceSpec::default()
            },
        };
        let shown = pretty(&source);
        assert!(shown.contains("Data:        a\n             b"), "{shown}");
    }

    #[test]
    fn files_are_read_up_to_a_limit() {
        let path = std::env::temp_dir().join(format!("orc-source-{}", std::process::id()));
        std::fs::write(&path, b"a\0b").unwrap();
        assert_eq!(read(path.to_str().unwrap()).unwrap(), b"a\0b");
        std::fs::remove_file(&path).unwrap();
        assert!(read(path.to_str().unwrap()).is_err());
    }
}
