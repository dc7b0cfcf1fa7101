//! `compose logs`: merges the logs of several containers, prefixing each line with the container name.

use clap::Args;
use orc_base::Error;
use orc_commands::exit::{OK, Outcome};
use orc_deploy::containers;
use orc_terminal::color::Ansi;
use orc_terminal::prefix::Prefixes;

use crate::container::log_flags::LogFlags;
use crate::project::ProjectFlags;
use crate::session::Session;

/// Show container logs
#[derive(Debug, Default, Args)]
pub(crate) struct Logs {
    #[command(flatten)]
    logs: LogFlags,
    /// Index of the container, if the service has several replicas
    #[arg(long, value_name = "NUMBER")]
    index: Option<u64>,
    /// Disable colored output
    #[arg(long)]
    no_color: bool,
    /// Do not prefix log lines with the container name
    #[arg(long)]
    no_log_prefix: bool,
    /// Limit to these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Logs {
    pub(crate) fn for_service(logs: LogFlags, service: String) -> Self {
        Self {
            logs,
            services: vec![service],
            ..Self::default()
        }
    }

    /// With `-f`, returns once all containers have exited.
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let project = flags.or_running(session, flags.load_existing(&[])).await?;
        for service in &self.services {
            containers::check_service(&project, service)?;
        }
        let index = self.index.filter(|index| *index > 0);
        if index.is_some() && self.services.len() != 1 {
            return Err(Error::invalid("`--index` requires exactly one service").into());
        }
        let ansi = if self.no_color {
            Ansi::Never
        } else {
            flags.ansi
        };
        let prefixes = Prefixes::new(ansi.stdout(), self.no_log_prefix, self.logs.timestamps);
        let options = self.logs.options(session.now())?;
        let context = flags.open_target(session, &project).await?;
        let mut services = self.services;
        if services.is_empty() && !project.files.is_empty() {
            let attached = project
                .services
                .values()
                .filter(|service| service.attach != Some(false));
            services = attached.map(|service| service.name.clone()).collect();
            if services.is_empty() {
                services.extend(project.services.keys().cloned());
            }
        }
        orc_deploy::commands::logs(&context, &services, index, &options, prefixes).await?;
        Ok(OK)
    }
}
