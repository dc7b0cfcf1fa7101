//! The `orc service` subcommands, and the implementation of `ls`, `inspect`, `scale`, `rollback` and `rm`.

use clap::{Args, Subcommand};
use orc_base::Result;
use orc_commands::cluster;
use orc_commands::exit::{OK, Outcome};
use orc_deploy::stack::converge;
use orc_docker_api::{Filters, swarm_filter};
use orc_host::swarm::Services;
use orc_terminal::out;
use orc_terminal::views::describe::short_id;
use orc_terminal::views::{pretty, service};

use crate::batch::{for_each, report};
use crate::format_flags::{FormatFlags, Listing};
use crate::inspect::{self, InspectFlags};
use crate::service::create::{Create, Update, WaitFlags};
use crate::service::logs::Logs;
use crate::service::tasks::Ps;
use crate::session::Session;

/// Manage services on the cluster
#[derive(Debug, Subcommand)]
pub(crate) enum Service {
    /// Create a service
    Create(Box<Create>),
    /// Show detailed information about services
    Inspect(Inspect),
    /// Show the logs of a service or task
    Logs(Logs),
    /// List services
    #[command(visible_alias = "list")]
    Ls(List),
    /// List the tasks of services
    Ps(Ps),
    /// Remove services and all their tasks
    #[command(visible_alias = "remove")]
    Rm(Remove),
    /// Roll back a service to its previous configuration
    Rollback(Rollback),
    /// Scale services
    Scale(Scale),
    /// Update a service; unspecified settings are kept
    Update(Box<Update>),
}

impl Service {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        match self {
            Self::Create(command) => command.run(session).await,
            Self::Inspect(command) => command.run(session).await,
            Self::Logs(command) => command.run(session).await,
            Self::Ls(command) => {
                let services = session.membership().await?.services().await?;
                command.show(&command.select(services.list_services().await?)?)
            }
            Self::Ps(command) => command.run(session).await,
            Self::Rm(command) => command.run(session).await,
            Self::Rollback(command) => command.run(session).await,
            Self::Scale(command) => command.run(session).await,
            Self::Update(command) => command.run(session).await,
        }
    }
}

/// Filter and output flags.
#[derive(Debug, Args)]
pub(crate) struct List {
    /// Filter services: name=…, id=…, label=…, mode=replicated|global|replicated-job|global-job
    #[arg(short, long, value_name = "FILTER", value_parser = crate::filter_flag::parse)]
    filter: Vec<String>,
    #[command(flatten)]
    format: FormatFlags,
    /// Only show IDs
    #[arg(short, long)]
    quiet: bool,
}

impl List {
    /// The services that match the filters.
    pub(crate) fn select(
        &self,
        mut services: Vec<orc_host::swarm::Service>,
    ) -> Result<Vec<orc_host::swarm::Service>> {
        swarm_filter::retain_services(&mut services, Filters::from_flags(&self.filter))?;
        Ok(services)
    }

    pub(crate) fn show(&self, services: &[orc_host::swarm::Service]) -> Outcome {
        let format = self.format.parse_for(Listing::Services)?;
        if self.quiet {
            services
                .iter()
                .for_each(|service| out::line(short_id(&service.id)));
            return Ok(OK);
        }
        let rows: Vec<_> = services.iter().map(service::service).collect();
        format.print(service::SERVICE_COLUMNS, &rows)?;
        Ok(OK)
    }
}

/// Show detailed information about services
#[derive(Debug, Args)]
pub(crate) struct Inspect {
    #[command(flatten)]
    flags: InspectFlags,
    /// Service names
    #[arg(required = true, value_name = "SERVICE")]
    names: Vec<String>,
}

impl Inspect {
    async fn run(self, session: &Session) -> Outcome {
        let flags = self.flags.or_configured("serviceInspectFormat");
        if !flags.is_pretty() {
            return flags
                .show(session, inspect::Kind::Service, &self.names)
                .await;
        }
        let services = session.membership().await?.services().await?;
        let mut pages = Vec::new();
        for name in &self.names {
            pages.push(pretty_service(&*services, name).await);
        }
        inspect::print_pretty(pages)
    }
}

async fn pretty_service(services: &dyn Services, name: &str) -> Result<String> {
    let inspected = services.inspect_service(name).await?;
    let task = &inspected.spec.task;
    let networks = match task.container.networks.is_empty() {
        true => Vec::new(),
        false => services.list_networks().await?,
    };
    Ok(pretty::service(&inspected, &networks))
}

/// Scale services
#[derive(Debug, Args)]
pub(crate) struct Scale {
    /// Do not wait for the service to converge
    #[arg(short, long)]
    detach: bool,
    /// Number of replicas for each service
    #[arg(required = true, value_name = "SERVICE=NUMBER")]
    scales: Vec<String>,
}

impl Scale {
    async fn run(self, session: &Session) -> Outcome {
        let scales = self
            .scales
            .iter()
            .map(|text| orc_notation::flags::service::scale(text));
        let scales: Vec<(&str, u64)> = scales.collect::<Result<_>>()?;
        let services = session.membership().await?.services().await?;
        let (mut scaled, mut errors) = (Vec::new(), Vec::new());
        for (name, number) in scales {
            match cluster::scale(&*services, name, number).await {
                Ok(warnings) => {
                    out::warnings(&warnings);
                    out::line(&format!("{name} scaled to {number}"));
                    scaled.push(name);
                }
                Err(error) => errors.push(Err(error)),
            }
        }
        if !self.detach {
            for name in scaled {
                errors.extend(converge::wait(&*services, name, false).await.err().map(Err));
            }
        }
        report(errors)
    }
}

/// Roll back a service to its previous configuration
#[derive(Debug, Args)]
pub(crate) struct Rollback {
    #[command(flatten)]
    wait: WaitFlags,
    /// Service name
    service: String,
}

impl Rollback {
    async fn run(self, session: &Session) -> Outcome {
        let services = session.membership().await?.services().await?;
        let service = services.inspect_service(&self.service).await?;
        let warnings = services
            .roll_back_service(&service.id, service.version)
            .await?;
        out::warnings(&warnings);
        out::line(&self.service);
        if !self.wait.detach {
            converge::wait(&*services, &service.id, self.wait.quiet).await?;
        }
        Ok(OK)
    }
}

/// Remove services and all their tasks
#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// Service names
    #[arg(required = true, value_name = "SERVICE")]
    names: Vec<String>,
}

impl Remove {
    async fn run(self, session: &Session) -> Outcome {
        let services = &session.membership().await?.services().await?;
        for_each(&self.names, |name| async move {
            services.remove_service(&name).await.map(|()| name)
        })
        .await
    }
}
