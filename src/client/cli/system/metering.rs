//! `orc usage`: CPU time and memory use by project, namespace or node.

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use orc_base::{Error, Time};
use orc_commands::exit::{OK, Outcome};
use orc_host::telemetry::Telemetry as _;
use orc_notation::flags::time;
use orc_terminal::format::{Format, Row};
use orc_terminal::out;

use crate::format_flags::FormatFlags;
use crate::session::Session;

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Group {
    /// Compose project or stack; other pods count under their namespace
    Project,
    /// Kubernetes namespace
    Namespace,
    /// Cluster node
    Node,
}

/// Show the CPU time and memory used by each project or namespace
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc usage --since 24h\n  \
    orc usage --by namespace --since 2026-11-01 --until 2026-12-01 --json\n\n\
    On a manager, it covers all nodes that are up. Each node keeps 400 days.")]
pub(crate) struct Usage {
    /// Start of the period: a timestamp or a relative time
    #[arg(long, value_name = "TIME", default_value = "24h")]
    since: String,
    /// End of the period [default: now]
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// What to group by
    #[arg(long, value_enum, value_name = "GROUP", default_value = "project")]
    by: Group,
    #[command(flatten)]
    format: FormatFlags,
}

impl Usage {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let (format, now) = (self.format.parse()?, session.now());
        let since = time::parse(&self.since, now)?;
        let until =
            time::parse_optional(self.until.as_deref(), now)?.unwrap_or(Time::from_nanos(i64::MAX));
        if since > until {
            return Err(Error::invalid("`--since` is later than `--until`").into());
        }
        let report = session.client().await?.usage(since, until, false).await?;
        out::warnings(&report.warnings);
        let mut sums = BTreeMap::<String, [f64; 2]>::new();
        for item in report.items {
            let name = match self.by {
                Group::Project if !item.project.is_empty() => item.project,
                Group::Project | Group::Namespace => item.namespace,
                Group::Node => item.node,
            };
            let [cpu, memory] = sums.entry(name).or_default();
            (*cpu, *memory) = (*cpu + item.cpu_seconds, *memory + item.gib_hours);
        }
        let row = |(name, [cpu, memory]): (String, [f64; 2])| {
            let row = Row::default();
            if matches!(format, Format::Table) {
                let name = if name.is_empty() {
                    "<none>".into()
                } else {
                    name
                };
                return row
                    .with("Name", name)
                    .with("CPUSeconds", format!("{cpu:.1}"))
                    .with("GiBHours", format!("{memory:.3}"));
            }
            row.with("Name", name)
                .with("CPUSeconds", cpu)
                .with("GiBHours", memory)
        };
        let title = ["PROJECT", "NAMESPACE", "NODE"][self.by as usize];
        let columns = [
            (title, "Name"),
            ("CPU-SECONDS", "CPUSeconds"),
            ("GIB-HOURS", "GiBHours"),
        ];
        format.print(&columns, &sums.into_iter().map(row).collect::<Vec<_>>())?;
        Ok(OK)
    }
}
