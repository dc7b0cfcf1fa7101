//! `stats`: periodically prints the resource usage of containers.
//!
//! A rate needs two samples, so even `--no-stream` samples twice. A container that exits between two samples
//! is shown with dashes.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use orc_commands::exit::{OK, Outcome};
use orc_commands::stats::{Selection, sample};
use orc_host::Host;
use orc_host::container::ContainerFilter;
use orc_host::container::stats::Stats as ContainerStats;
use orc_terminal::format::{Format, Row};
use orc_terminal::{out, terminal, views};

use crate::container::targets::Targets;
use crate::format_flags::Listing;
use crate::session::Session;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Moves the cursor home and erases the display.
const CLEAR_SCREEN: &str = "\u{1b}[H\u{1b}[J";

/// Output flags for resource usage.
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
    /// Containers, or services of the current Compose project [default: all running containers]
    #[arg(value_name = "CONTAINER")]
    names: Vec<String>,
}

impl Stats {
    /// Runs until interrupted, or until all named containers are gone.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let host = session.host().await?;
        let named = Targets::new(self.names).resolve(session).await?;
        let selection = Selection {
            filter: ContainerFilter {
                all: self.flags.all,
                ..ContainerFilter::default()
            },
            names: named.ids()?,
        };
        show(&*host, &self.flags, &selection.names, async || {
            selection.containers(&*host).await
        })
        .await
    }
}

/// Samples and prints the usage of the containers that `list` returns.
pub(crate) async fn show(
    host: &dyn Host,
    flags: &StatsFlags,
    names: &[String],
    list: impl AsyncFn() -> orc_base::Result<Vec<orc_host::container::Container>>,
) -> Outcome {
    let format = Listing::Stats.format(
        Listing::Stats
            .format_string(flags.format.as_deref())
            .as_deref(),
    )?;
    let is_table = matches!(format, Format::Table | Format::CustomTable(_));
    let live = !flags.no_stream && is_table && terminal::stdout_is_terminal();
    let mut previous: Option<BTreeMap<String, ContainerStats>> = None;
    loop {
        let containers = list().await?;
        let current = sample(host, &containers).await?;
        let is_last = flags.no_stream && (previous.is_some() || current.is_empty());
        if is_last || !flags.no_stream {
            let previous_of = |id| previous.as_ref().and_then(|previous| previous.get(id));
            let rows: Vec<Row> = containers
                .iter()
                .map(|container| {
                    let id = &container.id;
                    let row = views::stats::row(
                        container,
                        current.get(id),
                        previous_of(id),
                        flags.no_trunc,
                    );
                    let matches_container =
                        |name: &&String| **name == container.name || id.starts_with(*name);
                    match names.iter().find(matches_container) {
                        Some(name) => row.with("Container", name.clone()),
                        None => row,
                    }
                })
                .collect();
            if live {
                out::bytes(CLEAR_SCREEN.as_bytes());
            }
            format.print(views::stats::COLUMNS, &rows)?;
        }
        if is_last || (containers.is_empty() && !names.is_empty()) {
            return Ok(OK);
        }
        previous = Some(current);
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
}
