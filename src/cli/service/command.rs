//! `service …`: what the cluster runs.

use clap::{Args, Subcommand};
use orc_base::{Error, Result};
use orc_host::swarm::{ServiceMode, Services, Source, SourceFile, SourceKind};
use orc_project::stack::converge;

use crate::cli::describe::short_id;
use crate::cli::each::each;
use crate::cli::failure::{OK, Outcome};
use crate::cli::format_flags::FormatFlags;
use crate::cli::inspect::{InspectFlags, One};
use crate::cli::parse::filter;
use crate::cli::service::create::{Create, Update, WaitFlags};
use crate::cli::service::logs::Logs;
use crate::cli::service::tasks::Ps;
use crate::cli::service::{pretty, show};
use crate::cli::session::Session;
use orc_ui::out;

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
    /// Leads to the verb.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        match self {
            Self::Create(verb) => verb.run(session).await,
            Self::Inspect(verb) => verb.run(session).await,
            Self::Logs(verb) => verb.run(session).await,
            Self::Ls(verb) => {
                let services = session.membership().await?.services().await?;
                verb.show(services.list_services().await?)
            }
            Self::Ps(verb) => verb.run(session).await,
            Self::Rm(verb) => verb.run(session).await,
            Self::Rollback(verb) => verb.run(session).await,
            Self::Scale(verb) => verb.run(session).await,
            Self::Update(verb) => verb.run(session).await,
        }
    }
}

/// Filter and output flags.
#[derive(Debug, Args)]
pub(crate) struct List {
    /// Filter services: name=…, id=…, label=…, mode=replicated|global|replicated-job|global-job
    #[arg(short, long, value_name = "FILTER")]
    filter: Vec<String>,
    #[command(flatten)]
    format: FormatFlags,
    /// Only show IDs
    #[arg(short, long)]
    quiet: bool,
}

impl List {
    /// Shows those of `found` that are wanted.
    pub(crate) fn show(&self, mut found: Vec<orc_host::swarm::Service>) -> Outcome {
        let wanted = filter::named(&self.filter, &["name", "id", "mode"])?;
        let format = self.format.read()?;
        found.retain(|service| {
            wanted.labels_match(&service.spec.labels)
                && wanted.field_matches("name", |name| service.spec.name.starts_with(name))
                && wanted.field_matches("id", |id| service.id.starts_with(id))
                && wanted.field_matches("mode", |mode| service.spec.mode.as_str() == mode)
        });
        if self.quiet {
            found
                .iter()
                .for_each(|service| out::line(short_id(&service.id)));
            return Ok(OK);
        }
        let rows: Vec<_> = found.iter().map(show::service).collect();
        format.print(show::SERVICES, &rows)?;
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
        let services = session.membership().await?.services().await?;
        let mut found = Vec::new();
        for name in &self.names {
            found.push(look_up(&*services, name).await);
        }
        self.flags.show(found)
    }
}

async fn look_up(services: &dyn Services, name: &str) -> Result<One> {
    let found = services.inspect_service(name).await?;
    let task = &found.spec.task;
    let secrets = sources(services, SourceKind::Secret, &task.secrets).await?;
    let configs = sources(services, SourceKind::Config, &task.configs).await?;
    let networks = match task.container.networks.is_empty() {
        true => Vec::new(),
        false => services.list_networks().await?,
    };
    Ok(One {
        json: orc_docker::inspect::service(&found, &secrets, &configs)?,
        pretty: pretty::service(&found, &networks),
    })
}

/// The secrets or configs that there are, when any is used.
async fn sources(
    services: &dyn Services,
    kind: SourceKind,
    used: &[SourceFile],
) -> Result<Vec<Source>> {
    match used.is_empty() {
        true => Ok(Vec::new()),
        false => services.list_sources(kind).await,
    }
}

/// Scale services
#[derive(Debug, Args)]
pub(crate) struct Scale {
    /// Do not wait for the service to converge
    #[arg(short, long)]
    detach: bool,
    /// Number of replicas for each service
    #[arg(required = true, value_name = "SERVICE=NUMBER")]
    wishes: Vec<String>,
}

impl Scale {
    async fn run(self, session: &Session) -> Outcome {
        let wishes = self.wishes.iter().map(|text| wish(text));
        let wishes: Vec<(&str, u64)> = wishes.collect::<Result<_>>()?;
        let services = session.membership().await?.services().await?;
        for (name, number) in &wishes {
            let found = services.inspect_service(name).await?;
            let mut spec = found.spec;
            spec.mode = scaled(name, spec.mode, *number)?;
            let warnings = services.update_service(&found.id, found.version, &spec);
            warnings.await?.iter().for_each(|text| out::warning(text));
            out::line(&format!("{name} scaled to {number}"));
        }
        if !self.detach {
            for (name, _) in &wishes {
                converge::wait(&*services, name, false).await?;
            }
        }
        Ok(OK)
    }
}

/// Reads `web=3`.
fn wish(text: &str) -> Result<(&str, u64)> {
    text.split_once('=')
        .and_then(|(name, number)| Some((name, number.parse().ok()?)))
        .filter(|(name, _)| !name.is_empty())
        .ok_or_else(|| {
            Error::invalid(format!(
                "invalid scale `{text}`: use SERVICE=NUMBER, such as web=3"
            ))
        })
}

fn scaled(name: &str, mode: ServiceMode, number: u64) -> Result<ServiceMode> {
    match mode {
        ServiceMode::Replicated(_) => Ok(ServiceMode::Replicated(number)),
        ServiceMode::ReplicatedJob { concurrent, .. } => Ok(ServiceMode::ReplicatedJob {
            concurrent,
            completions: number,
        }),
        ServiceMode::Global | ServiceMode::GlobalJob => Err(Error::invalid(format!(
            "cannot scale service {name}: a global service runs one task per node"
        ))),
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
        let found = services.inspect_service(&self.service).await?;
        let warnings = services.roll_back_service(&found.id, found.version).await?;
        warnings.iter().for_each(|text| out::warning(text));
        out::line(&self.service);
        if !self.wait.detach {
            converge::wait(&*services, &found.id, self.wait.quiet).await?;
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
        each(&self.names, |name| async move {
            services.remove_service(&name).await.map(|()| name)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wishes_and_modes() {
        assert_eq!(wish("web=3").unwrap(), ("web", 3));
        for bad in ["web", "=3", "web=", "web=many", "web=-1"] {
            assert!(wish(bad).is_err(), "{bad}");
        }
        assert_eq!(
            scaled("web", ServiceMode::Replicated(1), 3).unwrap(),
            ServiceMode::Replicated(3)
        );
        assert!(scaled("web", ServiceMode::Global, 3).is_err());
    }
}
