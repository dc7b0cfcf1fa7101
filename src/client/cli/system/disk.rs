//! `system df` and `system check`: disk usage and storage integrity.

use clap::Args;
use orc_commands::exit::{Failure, OK, Outcome};
use orc_host::container::ContainerFilter;
use orc_host::storage::{CheckFinding, CheckOptions, CheckOutcome, UsageQuery};
use orc_terminal::format::Format;
use orc_terminal::views::{self, disk_usage};
use orc_terminal::{escape, out};

use crate::session::Session;

/// Show disk usage of images, containers, volumes and the build cache
#[derive(Debug, Args)]
pub(crate) struct Df {
    /// Output format: table, json, or a Go template such as '{{.Type}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Show usage per image, container, volume and build cache record
    #[arg(short, long)]
    verbose: bool,
}

impl Df {
    /// Prints Docker's table. Sizes count allocated blocks, like du(1).
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let format = Format::parse(self.format.as_deref(), false)?;
        let report = report(session).await?;
        match format {
            _ if !self.verbose => format.print(disk_usage::COLUMNS, &report.summary())?,
            Format::Table => report.print()?,
            Format::Json => format.print(&[], &[report.details()])?,
            Format::Template(template) | Format::CustomTable(template) => {
                let details = report.details();
                let text = template.render_row(&details.fields, &details.labels)?;
                out::bytes(escape::text(&text).as_bytes());
            }
        }
        Ok(OK)
    }
}

pub(crate) async fn report(session: &Session) -> orc_base::Result<disk_usage::Report> {
    let host = session.host().await?;
    let (query, filter) = (UsageQuery::everything(), ContainerFilter::everything());
    let (usage, images, containers, volumes) = tokio::try_join!(
        host.disk_usage(&query),
        host.list_images(),
        host.list_containers(&filter),
        host.list_volumes(),
    )?;
    Ok(disk_usage::Report {
        usage,
        images,
        containers,
        volumes,
        now: session.now(),
    })
}

/// Verify the integrity of the data on disk
#[derive(Debug, Args)]
pub(crate) struct Check {
    /// Repair what can be repaired, and remove unused data that cannot
    #[arg(long)]
    repair: bool,
    /// Only check that all data exists, without reading its contents
    #[arg(long)]
    quick: bool,
    /// Print the report as JSON
    #[arg(long)]
    json: bool,
}

impl Check {
    /// Exits with 1 if a problem remains unrepaired.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let options = CheckOptions {
            quick: self.quick,
            repair: self.repair,
        };
        let report = session.host().await?.check_storage(options).await?;
        match self.json {
            true => out::line(&serde_json::to_string(&report).map_err(orc_base::Error::from)?),
            false => views::storage_check::print(&report),
        }
        let is_unrepaired = |finding: &CheckFinding| finding.outcome == CheckOutcome::Unresolved;
        match report.findings.iter().any(is_unrepaired) {
            true => Err(Failure::silent(1)),
            false => Ok(OK),
        }
    }
}
