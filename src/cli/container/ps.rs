//! `ps`: the list of containers.

use clap::Args;
use orc_base::{Result, units};
use orc_client::container;
use orc_client::exit::{OK, Outcome};
use orc_host::container::ContainerFilter;
use orc_spec::flags::filter;
use orc_ui::out;
use orc_ui::views::describe;

use crate::cli::format_flags::FormatFlags;
use crate::cli::session::Session;

/// List containers
#[derive(Debug, Args)]
pub(crate) struct Ps {
    /// Include stopped containers
    #[arg(short, long)]
    all: bool,
    /// Filter by name=…, status=…, label=… or health=…
    #[arg(short, long, value_name = "FILTER")]
    filter: Vec<String>,
    #[command(flatten)]
    format: FormatFlags,
    /// Show this many of the most recently created containers, in any state
    #[arg(
        short = 'n',
        long,
        value_name = "NUMBER",
        allow_negative_numbers = true
    )]
    last: Option<i64>,
    /// Show the most recently created container, in any state
    #[arg(short, long)]
    latest: bool,
    /// Do not truncate IDs and commands
    #[arg(long)]
    no_trunc: bool,
    /// Print only IDs
    #[arg(short, long)]
    quiet: bool,
    /// Show the writable layer size and total size of each container
    #[arg(short, long)]
    size: bool,
}

impl Ps {
    fn wanted(&self) -> Result<ContainerFilter> {
        let mut wanted = filter::containers(&self.filter)?;
        wanted.all = self.all;
        wanted.limit = match (self.latest, self.last) {
            (true, _) => Some(1),
            (false, Some(last)) => usize::try_from(last).ok(),
            (false, None) => None,
        };
        Ok(wanted)
    }

    /// See the flags.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let wanted = self.wanted()?;
        let format = self.format.read()?;
        let containers = session.host().await?.list_containers(&wanted).await?;
        if self.quiet {
            for container in &containers {
                out::line(if self.no_trunc {
                    &container.id
                } else {
                    describe::short_id(&container.id)
                });
            }
            return Ok(OK);
        }
        let now = session.now();
        let mut rows: Vec<_> = containers
            .iter()
            .map(|container| describe::container(container, now, self.no_trunc))
            .collect();
        let mut columns = describe::CONTAINERS.to_vec();
        if self.size {
            columns.push(("SIZE", "Size"));
            let sizes = container::sizes(&*session.host().await?, &containers).await?;
            for (row, (own, all)) in rows.iter_mut().zip(sizes) {
                let (own, all) = (units::format_bytes(own), units::format_bytes(all));
                row.set("Size", format!("{own} (virtual {all})"));
            }
        }
        format.print(&columns, &rows)?;
        Ok(OK)
    }
}
