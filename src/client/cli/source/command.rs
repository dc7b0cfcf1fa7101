//! The `orc source` commands.

use clap::{Args, Subcommand};
use orc_base::{Name, Result};
use orc_commands::exit::{OK, Outcome};
use orc_compose::grants;
use orc_deploy::connection::Connection as _;
use orc_deploy::source::control;
use orc_docker_api::sources::{Request, Source};
use orc_terminal::format::{Column, Row};
use orc_terminal::out;
use orc_terminal::views::describe::ago;

use crate::format_flags::FormatFlags;
use crate::session::Session;
use crate::source::add::Add;
use crate::source::job;

#[derive(Debug, Subcommand)]
pub(crate) enum Sources {
    Add(Box<Add>),
    /// List sources, with the commit that runs
    #[command(visible_alias = "list")]
    Ls {
        /// Print only project names
        #[arg(short, long)]
        quiet: bool,
        #[command(flatten)]
        format: FormatFlags,
    },
    #[command(visible_alias = "resume")]
    Sync(Sync),
    /// Stop deploying new commits until the next sync
    Pause {
        /// Project name
        project: Name,
    },
    /// Remove a source with its keys and logs; the project keeps running
    #[command(visible_alias = "remove")]
    Rm {
        /// Project name
        project: Name,
    },
    /// Show the log of a run, and follow it until the run ends
    Logs {
        /// Project name
        project: Name,
        /// Run number, as in `orc source inspect` [default: the latest]
        run: Option<u64>,
    },
    /// Show a source's settings, grants and recent runs as JSON
    Inspect {
        /// Project name
        project: Name,
    },
    /// Run a job of the daemon
    #[command(hide = true)]
    Job,
}

/// Deploy the branch's commit now and wait for the result; resumes a paused source
#[derive(Debug, Args)]
pub(crate) struct Sync {
    /// Grant this and later commits more access to the host, such as bind=/srv/data
    #[arg(long, value_name = "ACCESS", value_parser = grants::parse)]
    allow: Vec<String>,
    /// Move the project and its data to the cluster
    #[arg(long)]
    cluster: bool,
    /// Start services even if they would not find the data that they had
    #[arg(long)]
    allow_empty_volumes: bool,
    /// Fail unless the branch is at the commit with this hash or prefix
    #[arg(long, value_name = "HASH", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    commit: Option<String>,
    /// Project name
    project: Name,
}

const COLUMNS: &[Column] = &[
    ("PROJECT", "Project"),
    ("REPOSITORY", "Repository"),
    ("COMMIT", "Commit"),
    ("LAST RUN", "LastRun"),
    ("STATUS", "Status"),
];

impl Sources {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let sources = session.sources();
        match self {
            Self::Job => job::run(session).await?,
            Self::Add(add) => {
                add.run(&*sources.await?, session.endpoint.client.env_name.clone())
                    .await?;
            }
            Self::Ls { quiet: true, .. } => sources
                .await?
                .list()
                .await?
                .iter()
                .for_each(|source| out::line(&source.project)),
            Self::Ls { format, .. } => list(session, &format, sources.await?.list().await?)?,
            Self::Sync(Sync {
                allow,
                cluster,
                allow_empty_volumes,
                commit,
                project,
            }) => {
                let request = Request {
                    grants: allow.into_iter().collect(),
                    cluster,
                    allow_empty_volumes,
                    commit,
                    ..Request::default()
                };
                let verdict = control::run(&*sources.await?, &project, request, out::note).await?;
                out::line(&format!("{project}: {verdict}"));
            }
            Self::Pause { project } => {
                sources.await?.pause(&project, "source pause").await?;
                out::line(project.as_str());
            }
            Self::Rm { project } => {
                sources.await?.remove(&project).await?;
                out::line(project.as_str());
            }
            Self::Logs { project, run } => {
                let sources = sources.await?;
                let latest = sources
                    .inspect(&project)
                    .await?
                    .runs
                    .pop()
                    .unwrap_or_default()
                    .number;
                let run =
                    control::follow(&*sources, &project, run.unwrap_or(latest), out::line).await?;
                let verdict = run.describe();
                out::finding(&format!("Run {}: {verdict}", run.number));
            }
            Self::Inspect { project } => {
                let source = sources.await?.inspect(&project).await?;
                out::line(&serde_json::to_string_pretty(&source).map_err(orc_base::Error::from)?);
            }
        }
        Ok(OK)
    }
}

fn list(session: &Session, format: &FormatFlags, sources: Vec<Source>) -> Result<()> {
    let rows = sources.into_iter().map(|source| {
        Row::default()
            .with("Status", source.summary())
            .with(
                "LastRun",
                source
                    .runs
                    .last()
                    .map(|run| ago(run.time, session.now()))
                    .unwrap_or_default(),
            )
            .with(
                "Commit",
                format!("{:.12}", source.deployed.unwrap_or_default().commit),
            )
            .with("Project", source.project)
            .with("Repository", source.settings.repository)
    });
    format.parse()?.print(COLUMNS, &Vec::from_iter(rows))
}
