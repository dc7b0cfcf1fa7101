//! `ps`: lists containers.

use clap::Args;
use orc_base::{Result, units};
use orc_commands::container;
use orc_commands::exit::{OK, Outcome};
use orc_host::container::ContainerFilter;
use orc_notation::flags::filter;
use orc_terminal::out;
use orc_terminal::views::{describe, ps};
use serde_json::Value;

use crate::format_flags::{FormatFlags, Listing};
use crate::session::Session;

/// The filters that only the API server applies.
const SERVER_FILTERS: [&str; 6] = [
    "before",
    "since",
    "publish",
    "expose",
    "is-task",
    "isolation",
];

fn server_filter(text: &str) -> Option<(&str, &str)> {
    text.split_once('=')
        .filter(|(key, _)| SERVER_FILTERS.contains(key))
}

/// List containers
#[derive(Debug, Args)]
pub(crate) struct Ps {
    /// Include stopped containers
    #[arg(short, long)]
    all: bool,
    /// Filter by name, id, label, status, exited, ancestor, network, volume, health, before, since, publish,
    /// expose or is-task
    #[arg(short, long, value_name = "FILTER", value_parser = crate::filter_flag::parse)]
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
    /// Do not truncate IDs and commands, or fit the table to the terminal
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
    fn container_filter(&self) -> Result<ContainerFilter> {
        let mut filters = self.filter.clone();
        filters.retain(|text| server_filter(text).is_none());
        let mut selection = filter::containers(&filters)?;
        selection.all = self.all;
        let last = self.last.and_then(|last| usize::try_from(last).ok());
        selection.limit = last.or(self.latest.then_some(1)).filter(|limit| *limit > 0);
        Ok(selection)
    }

    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let selection = self.container_filter()?;
        let format = self.format.parse_for(Listing::Containers)?;
        let server_filters =
            Vec::from_iter(self.filter.iter().filter_map(|text| server_filter(text)));
        let lists_projects = session.endpoint.kubeconfig().is_some() || session.member.is_some();
        let mut containers = if lists_projects && server_filters.is_empty() {
            let mut tasks = orc_deploy::select::all_containers(session, None).await?;
            tasks.retain(|task| selection.matches(task));
            tasks.sort_by_key(|task| std::cmp::Reverse(task.created));
            tasks.truncate(selection.limit.unwrap_or(usize::MAX));
            tasks
        } else {
            session
                .client()
                .await?
                .find_containers(&selection, &server_filters)
                .await?
        };
        // In Docker, `exited` does not imply `--all`.
        if session.endpoint.client.as_docker
            && !self.all
            && selection.limit.is_none()
            && selection.statuses.is_empty()
        {
            containers.retain(|container| container.state.is_active());
        }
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
        let row = |container| {
            let row = describe::container(container, now, self.no_trunc);
            // Docker reports the platform only with its containerd image store.
            let mut row = row.with("Platform", Value::Null);
            row.fields.sort_by_key(|(name, _)| *name);
            row
        };
        let mut rows: Vec<_> = containers.iter().map(row).collect();
        let mut columns = describe::CONTAINER_COLUMNS.to_vec();
        if self.size || format.uses("Size") {
            columns.push(("SIZE", "Size"));
            let sizes = container::sizes(&*session.host().await?, &containers).await?;
            for (row, (writable, total)) in rows.iter_mut().zip(sizes) {
                let (writable, total) = (units::format_bytes(writable), units::format_bytes(total));
                row.set("Size", format!("{writable} (virtual {total})"));
            }
        }
        match self
            .format
            .ps_width(self.no_trunc, session.endpoint.client.as_docker)
        {
            Some(width) => out::bytes(ps::fit(&columns, rows, &containers, width).as_bytes()),
            None => format.print(&columns, &rows)?,
        }
        Ok(OK)
    }
}
