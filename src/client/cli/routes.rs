//! `orc route`: lists HTTP routes and prints the certificates of the local CAs.

use clap::Subcommand;
use orc_base::{Error, Kind};
use orc_commands::exit::{OK, Outcome};
use orc_deploy::routes;
use orc_host::ingress::{Ingress as _, RouteStatus};
use orc_terminal::format::{Format, Row};
use orc_terminal::{out, terminal};

use crate::format_flags::FormatFlags;
use crate::session::Session;

const COLUMNS: [(&str, &str); 7] = [
    ("NAME", "Name"),
    ("URLS", "URLs"),
    ("READY", "Ready"),
    ("REQ/S", "Requests"),
    ("5XX/S", "Failures"),
    ("P95", "P95"),
    ("STATUS", "Status"),
];
const TRAFFIC_COLUMNS: std::ops::Range<usize> = 3..6;

#[derive(Debug, Subcommand)]
pub(crate) enum Routes {
    /// List routes with their traffic in the last minute, if the terminal has room for it
    #[command(visible_alias = "list")]
    Ls {
        #[command(flatten)]
        format: FormatFlags,
    },
    /// Print the certificates of the local CAs that sign private names
    Ca,
}

impl Routes {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let client = session.client().await?;
        let mut report = client.routes(matches!(self, Self::Ca)).await?;
        match self {
            Self::Ls { format } => {
                let format = format.parse()?;
                match client.service_names().await {
                    Ok(names) => report.routes.extend(names.routes),
                    // The daemon is older, or the report already says what is wrong with its proxy.
                    Err(error)
                        if error.kind() == Kind::Unsupported || !report.problems.is_empty() => {}
                    Err(error) => return Err(error.into()),
                }
                out::warnings(&report.warnings);
                let is_table = matches!(format, Format::Table);
                let is_narrow = is_terminal_too_narrow(&report.routes);
                let mut rows = Vec::new();
                for mut route in report.routes {
                    // A worker serves the cluster's routes, but cannot list their tasks.
                    if let Ok(Some(diagnosis)) = routes::diagnose(session, &route).await {
                        route.errors.push(format!(
                            "{} {}",
                            diagnosis.container,
                            diagnosis.summary()
                        ));
                    }
                    rows.push(row(route, is_table));
                }
                let mut columns = COLUMNS.to_vec();
                if is_table && is_narrow {
                    columns.drain(TRAFFIC_COLUMNS);
                }
                format.print(&columns, &rows)?;
            }
            Self::Ca if report.ca_certificates.is_empty() => {
                return Err(Error::not_found(
                    "no route uses the local CA: give a *.localhost route `tls: auto`",
                )
                .into());
            }
            Self::Ca => report
                .ca_certificates
                .iter()
                .flat_map(|pem| pem.lines())
                .for_each(out::line),
        }
        Ok(OK)
    }
}

fn is_terminal_too_narrow(routes: &[RouteStatus]) -> bool {
    /// The gaps and the columns after the URLs.
    const FIXED_WIDTH: usize = 52;
    let width = |cell: fn(&RouteStatus) -> usize| routes.iter().map(cell).max().unwrap_or(0);
    let needed =
        width(|route| route.name.len()) + width(|route| route.urls.join(", ").len()) + FIXED_WIDTH;
    terminal::stdout_is_terminal()
        && terminal::size().is_some_and(|size| usize::from(size.columns) < needed)
}

fn status(route: &RouteStatus) -> String {
    let mut parts = Vec::from_iter(routes::problems(route).map(|error| format!("error: {error}")));
    // A route that only redirects has no upstream.
    if parts.is_empty()
        && route.ready == 0
        && !route.upstreams.is_empty()
        && !routes::is_idle(route)
    {
        parts.push("no ready replica".into());
    }
    parts.extend_from_slice(&route.notes);
    if parts.is_empty() {
        "ok".into()
    } else {
        parts.join("; ")
    }
}

fn row(route: RouteStatus, is_table: bool) -> Row {
    let status = status(&route);
    let RouteStatus {
        name,
        urls,
        ready,
        traffic,
        ..
    } = route;
    let row = Row::default()
        .with("Name", name)
        .with("URLs", urls.join(", "))
        .with("Ready", ready)
        .with("Status", status);
    let p95 = traffic.quantile(0.95);
    if !is_table {
        return row
            .with("Requests", traffic.requests)
            .with("Failures", traffic.errors)
            .with("P95", p95);
    }
    row.with("Requests", format!("{:.1}", traffic.requests))
        .with("Failures", format!("{:.1}", traffic.errors))
        .with(
            "P95",
            p95.map_or("-".into(), |seconds| format!("{:.1}ms", seconds * 1e3)),
        )
}

#[test]
fn a_route_with_backends_is_ok_only_with_a_ready_replica() {
    for (ready, upstream, note, expected) in [
        (1, Some("web:80"), None, "ok"),
        (0, None, None, "ok"),
        (0, Some("web:80"), None, "no ready replica"),
        (0, Some("web:80"), Some("note"), "no ready replica; note"),
        (0, Some("web:80"), Some("idle"), "idle"),
    ] {
        let route = RouteStatus {
            ready,
            upstreams: Vec::from_iter(upstream.map(str::to_owned)),
            notes: Vec::from_iter(note.map(str::to_owned)),
            ..RouteStatus::default()
        };
        assert_eq!(status(&route), expected);
    }
}
