//! The `NAME...` arguments of commands that accept both containers and Compose services.
//!
//! Called as `docker`, a name is never a service: scripts run `docker rm -f db` in a project's directory.

use std::cell::LazyCell;

use clap::Args;
use orc_base::{Kind, Result};
use orc_commands::cluster::task_container;
use orc_commands::exit::Outcome;
use orc_compose::model::Project;
use orc_deploy::containers::{self, Target};
use orc_host::Host;

use crate::batch::for_each_found;
use crate::project::{ProjectFlags, ServiceFlags};
use crate::session::Session;

/// Finds a container, or a service of the project that `load` returns.
pub(super) async fn find(
    session: &Session,
    host: &dyn Host,
    name: &str,
    load: impl FnOnce() -> Result<Project>,
) -> Result<Target> {
    if session.endpoint.client.as_docker {
        return Ok(Target::Container(Box::new(
            host.inspect_container(name).await?,
        )));
    }
    containers::find(host, name, load).await
}

/// Finds the container of a replica or a service on any node of the cluster.
pub(super) async fn find_task(
    session: &Session,
    project: Option<&str>,
    name: &str,
) -> Result<Option<String>> {
    let replicas_only = session.endpoint.client.as_docker;
    task_container(&*session.membership().await?, project, name, replicas_only).await
}

#[derive(Debug, Args)]
pub(crate) struct Targets {
    #[command(flatten)]
    project: ServiceFlags,
    /// Containers, or services of the current Compose project
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
}

impl Targets {
    /// Keeps a container name as given, and expands a service to the names of its containers.
    pub(crate) async fn resolve(self, session: &Session, host: &dyn Host) -> Vec<Result<String>> {
        let flags = ProjectFlags::from(self.project);
        let project = LazyCell::new(|| flags.load_or_name(&[]));
        let mut resolved = Vec::new();
        for name in self.names {
            match find(session, host, &name, || project.clone()).await {
                Err(error) => resolved.push(Err(error)),
                Ok(Target::Container(_)) => resolved.push(Ok(name)),
                Ok(Target::Service(replicas)) => {
                    resolved.extend(replicas.into_iter().map(|replica| Ok(replica.name)));
                }
            }
        }
        resolved
    }

    /// Runs `action` on each container and prints its name. A container already in the target state is not an
    /// error.
    pub(crate) async fn for_each(
        self,
        session: &Session,
        action: impl AsyncFn(&dyn Host, &str) -> Result<()>,
    ) -> Outcome {
        let (host, action) = (&*session.host().await?, &action);
        for_each_found(self.resolve(session, host).await, |name| async move {
            match action(host, &name).await {
                Err(error) if error.kind() != Kind::Unchanged => Err(error),
                _ => Ok(name),
            }
        })
        .await
    }
}
