//! `logs`: shows the logs of a container or of a service in the current project (`compose/logs.rs`), or
//! searches the logs of many containers.

use clap::Args;
use futures_util::StreamExt;
use orc_base::{Error, Kind, Time};
use orc_commands::exit::{OK, Outcome};
use orc_deploy::containers::Target;
use orc_host::Host;
use orc_host::container::origin::Selector;
use orc_host::telemetry::Telemetry as _;
use orc_terminal::out;
use orc_terminal::prefix::{self, Prefixes};

use crate::compose::logs as project_logs;
use crate::container::log_flags::LogFlags;
use crate::container::targets;
use crate::project::ServiceFlags;
use crate::session::Session;

/// Show or search the logs of containers
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc logs -f web                follow a container, service, workload or pod\n  \
    orc logs --tail 20 --since 10m web\n  \
    orc logs -a --grep 'error|panic' --since 1h    search all containers\n\n\
    On a manager, a search covers all nodes, and the last lines of failed tasks that are gone.")]
pub(crate) struct Logs {
    #[command(flatten)]
    logs: LogFlags,
    /// Show the tag, labels and variables that the container's log options select
    #[arg(long, conflicts_with_all = ["all", "grep", "namespace"])]
    details: bool,
    /// Search all containers, or all that match NAME in any project
    #[arg(short, long)]
    all: bool,
    /// Show only lines that match a regular expression
    #[arg(long, value_name = "PATTERN")]
    grep: Option<String>,
    /// Search only this Kubernetes namespace
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
    #[command(flatten)]
    project: ServiceFlags,
    /// Container, service of the current Compose project, or cluster service, workload or pod
    #[arg(value_name = "NAME", required_unless_present_any = ["all", "namespace"])]
    name: Option<String>,
}

impl Logs {
    /// A container's lines are printed as is; a service's lines are prefixed with the container name.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let host = session.host().await?;
        let mut query = self.logs.query(session.now())?;
        query.pattern = self.grep.unwrap_or_default();
        query.selector = Selector {
            name: self.name.unwrap_or_default(),
            project: self
                .project
                .project_name
                .clone()
                .or(session.endpoint.client.environment_project.clone())
                .unwrap_or_default(),
            namespace: self.namespace.unwrap_or_default(),
        };
        let (project, name) = (
            self.project.into_project_flags(session),
            query.selector.name.clone(),
        );
        let mut prefixes = Prefixes::new(project.ansi.stdout(), false, self.logs.timestamps);
        let as_docker = session.endpoint.client.as_docker;
        let mut not_found = None;
        if !self.all && query.selector.namespace.is_empty() {
            if session.endpoint.kubeconfig().is_some() && query.pattern.is_empty() {
                let tasks = orc_deploy::select::all_containers(session, None).await?;
                if let Some(task) = tasks.iter().find(|task| {
                    task.name == name || name.len() >= 12 && task.id.starts_with(&name)
                }) {
                    return show(&*host, &task.id, &self.logs, "", session.now()).await;
                }
                if as_docker {
                    return Err(Error::not_found(format!("No such container: {name}")).into());
                }
                return project_logs::Logs::for_service(self.logs, name)
                    .run(session, &project)
                    .await;
            }
            let load = async || project.load_running(session).await;
            match targets::find(session, &*host, &name, &load).await {
                Ok(Target::Container(container)) if query.pattern.is_empty() => {
                    let mut details = String::new();
                    if self.details {
                        details = orc_notation::log_options::details(
                            &container,
                            &host.info().await?.name,
                        )?;
                    }
                    return show(&*host, &container.id, &self.logs, &details, session.now()).await;
                }
                Ok(Target::Service(_)) if query.pattern.is_empty() => {
                    return project_logs::Logs::for_service(self.logs, name)
                        .run(session, &project)
                        .await;
                }
                Ok(Target::Container(container)) => {
                    query.selector = Selector {
                        name: container.id,
                        ..Selector::default()
                    };
                    prefixes = Prefixes::new(false, true, self.logs.timestamps);
                }
                Ok(Target::Service(_)) => query.selector.project = load().await?.name,
                Err(error) if error.kind() == Kind::NotFound && session.is_manager().await => {
                    if as_docker && targets::find_task(session, None, &name).await?.is_none() {
                        return Err(error.into());
                    }
                    not_found = Some(error);
                }
                Err(error) => return Err(error.into()),
            }
        }
        let not_found = not_found.or_else(|| {
            let error =
                || Error::not_found(format!("no container, service or pod matches `{name}`"));
            (!name.is_empty()).then(error)
        });
        let events = session.client().await?.search_logs(&query, false).await?;
        orc_commands::log_search::print(events, prefixes, not_found).await?;
        Ok(OK)
    }
}

/// Prints the logs of one container, each line to the stream that it was written to.
async fn show(host: &dyn Host, name: &str, flags: &LogFlags, details: &str, now: Time) -> Outcome {
    let mut lines = host.logs(name, &flags.options(now)?).await?;
    let mut batch = out::Batch::default();
    while let Some(line) = batch.wait(lines.next()).await {
        let line = line?;
        let stamp = flags
            .timestamps
            .then(|| format!("{} ", prefix::timestamp(line.time)));
        let stamp = stamp.unwrap_or_default();
        let bytes = [stamp.as_bytes(), details.as_bytes(), &line.bytes].concat();
        batch.write(line.output, &bytes);
    }
    Ok(OK)
}
