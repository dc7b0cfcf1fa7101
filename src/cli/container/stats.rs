//! `stats`: what containers use, again and again.
//!
//! A rate needs two looks, so what is shown once is looked at twice. A container that ended between two
//! looks is shown with dashes.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use orc_client::exit::{OK, Outcome};
use orc_client::stats::{Selection, sample};
use orc_host::Host;
use orc_host::container::ContainerFilter;
use orc_host::stats::Stats as Used;
use orc_ui::format::{Format, Row};
use orc_ui::{out, terminal, views};

use crate::format_flags::Listing;
use crate::session::Session;

/// Between two looks.
const INTERVAL: Duration = Duration::from_secs(1);
/// Cursor to the corner, and everything after it gone: what was shown is written over.
const AGAIN: &str = "\u{1b}[H\u{1b}[J";

/// How use is shown.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct StatsFlags {
    /// Include stopped containers
    #[arg(short, long)]
    pub(crate) all: bool,
    /// Output format: table, json, or a Go template such as '{{.Name}} {{.CPUPerc}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Print one sample and exit
    #[arg(long)]
    no_stream: bool,
    /// Do not truncate IDs
    #[arg(long)]
    no_trunc: bool,
}

/// Show live CPU, memory, network and I/O usage of containers
#[derive(Debug, Args)]
pub(crate) struct Stats {
    #[command(flatten)]
    flags: StatsFlags,
    /// Containers to show [default: all running containers]
    #[arg(value_name = "CONTAINER")]
    names: Vec<String>,
}

impl Stats {
    /// Goes on until it is interrupted, or until none of those that were named is left.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let host = session.host().await?;
        for name in &self.names {
            host.inspect_container(name).await?;
        }
        let wanted = Selection {
            filter: ContainerFilter {
                all: self.flags.all,
                ..ContainerFilter::default()
            },
            names: self.names,
        };
        show(&*host, &self.flags, &wanted.names, async || {
            wanted.containers(&*host).await
        })
        .await
    }
}

/// Shows what containers use.
pub(crate) async fn show(
    host: &dyn Host,
    flags: &StatsFlags,
    names: &[String],
    list: impl AsyncFn() -> orc_base::Result<Vec<orc_host::container::Container>>,
) -> Outcome {
    let format = Listing::Stats.format(Listing::Stats.text(flags.format.as_deref()).as_deref())?;
    let is_table = matches!(format, Format::Table | Format::TableOf(_));
    let live = !flags.no_stream && is_table && terminal::stdout_is_terminal();
    let mut before: Option<BTreeMap<String, Used>> = None;
    loop {
        let containers = list().await?;
        let now = sample(host, &containers).await?;
        let last = flags.no_stream && (before.is_some() || now.is_empty());
        if last || !flags.no_stream {
            let earlier = |id| before.as_ref().and_then(|before| before.get(id));
            let rows: Vec<Row> = containers
                .iter()
                .map(|container| {
                    let id = &container.id;
                    let row =
                        views::stats::row(container, now.get(id), earlier(id), flags.no_trunc);
                    let is_typed =
                        |name: &&String| **name == container.name || id.starts_with(*name);
                    match names.iter().find(is_typed) {
                        Some(name) => row.with("Container", name.clone()),
                        None => row,
                    }
                })
                .collect();
            if live {
                out::bytes(AGAIN.as_bytes());
            }
            format.print(views::stats::COLUMNS, &rows)?;
        }
        if last || (containers.is_empty() && !names.is_empty()) {
            return Ok(OK);
        }
        before = Some(now);
        tokio::time::sleep(INTERVAL).await;
    }
}
