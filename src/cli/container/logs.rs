//! `logs` of a container, or of a service of the project here (`compose/logs.rs`).

use clap::Args;
use futures_util::StreamExt;
use orc_base::Time;
use orc_client::exit::{OK, Outcome};
use orc_host::Host;
use orc_project::containers::{self, Target};
use orc_ui::{out, prefix};

use crate::cli::compose::logs as project_logs;
use crate::cli::container::log_flags::LogFlags;
use crate::cli::project::{ProjectFlags, ServiceFlags};
use crate::cli::session::Session;

/// Show the logs of a container
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc logs -f web              follow the logs of a container or Compose service\n  \
    orc logs --tail 20 --since 10m web")]
pub(crate) struct Logs {
    #[command(flatten)]
    logs: LogFlags,
    /// Show the tag, labels and variables that the container's log options select
    #[arg(long)]
    details: bool,
    #[command(flatten)]
    project: ServiceFlags,
    /// Container, or service of the current Compose project
    #[arg(value_name = "NAME")]
    name: String,
}

impl Logs {
    /// A container's lines as they are, a service's with the names of its containers.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let host = session.host().await?;
        let project = ProjectFlags::from(self.project);
        match containers::find(&*host, &self.name, || project.load_or_name(&[])).await? {
            Target::Container(container) => {
                let mut details = String::new();
                if self.details {
                    details = orc_spec::log_options::details(&container, &host.info().await?.name)?;
                }
                show(&*host, &container.id, &self.logs, &details, session.now()).await
            }
            Target::Service(_) => {
                let logs = project_logs::Logs::of_service(self.logs, self.name);
                logs.run(session, &project).await
            }
        }
    }
}

/// Shows the lines of one container, each on the stream it was written to.
async fn show(host: &dyn Host, name: &str, flags: &LogFlags, details: &str, now: Time) -> Outcome {
    let mut lines = host.logs(name, &flags.options(now)?).await?;
    while let Some(line) = lines.next().await {
        let line = line?;
        let stamp = flags
            .timestamps
            .then(|| format!("{} ", prefix::timestamp(line.time)));
        let stamp = stamp.unwrap_or_default();
        let bytes = [stamp.as_bytes(), details.as_bytes(), &line.bytes].concat();
        out::stream(line.output, &bytes);
    }
    Ok(OK)
}
