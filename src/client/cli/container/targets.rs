//! The `NAME...` arguments of commands that accept both containers and Compose services.
//!
//! Called as `docker`, a name is never a service: scripts run `docker rm -f db` in a project's directory.

use std::cell::LazyCell;

use clap::Args;
use orc_base::{Error, Kind, Result};
use orc_commands::cluster::task_container;
use orc_commands::exit::Outcome;
use orc_compose::model::Project;
use orc_compose::record::Location;
use orc_compose::state::labels;
use orc_deploy::containers::{self, Target, named};
use orc_deploy::protection::environment::check_selected;
use orc_deploy::select;
use orc_host::Host;
use orc_host::container::Container;
use orc_host::swarm::STACK;

use crate::batch::{for_each_found, report};
use crate::project::{ProjectFlags, ServiceFlags};
use crate::session::Session;

/// Finds a container, or a service of the project that `load` returns.
pub(super) async fn find(
    session: &Session,
    host: &dyn Host,
    name: &str,
    load: impl FnOnce() -> Result<Project>,
) -> Result<Target> {
    check_protection(session).await?;
    let inspect = async |name: &str| {
        Ok(Target::Container(Box::new(
            host.inspect_container(name).await?,
        )))
    };
    let mut found = if session.endpoint.client.as_docker {
        inspect(name).await
    } else {
        containers::find(host, name, load).await
    };
    if matches!(&found, Err(error) if error.kind() == Kind::NotFound)
        && let Some(id) = named::find(session, name).await
    {
        found = inspect(&id).await;
    }
    if let Ok(Target::Container(container)) = &found {
        check_environment(session, container)?;
    }
    found
}

/// Finds the container that `name` means to a command that works on one: for a service, its first replica.
pub(super) async fn find_one(session: &Session, host: &dyn Host, name: &str) -> Result<String> {
    let flags = ServiceFlags::default().into_project_flags(session);
    match find(session, host, name, || flags.load_or_name(&[])).await {
        Err(error) if error.kind() == Kind::NotFound && session.is_manager().await => {
            let project = flags.load_or_name(&[]).ok().map(|project| project.name);
            find_task(session, project.as_deref(), name)
                .await?
                .ok_or(error)
        }
        target => Ok(target?.first().to_owned()),
    }
}

/// With `--env-name`, the project must not be another, protected environment.
async fn check_protection(session: &Session) -> Result<()> {
    let client = &session.endpoint.client;
    let (Some(name), Some(project_name)) = (&client.env_name, &client.environment_project) else {
        return Ok(());
    };
    let mut project = Project::default();
    project.name.clone_from(project_name);
    project.selected.get_or_insert_default().name = name.clone();
    let options = ProjectFlags::default().run_options();
    check_selected(&select::open_at(session, options, &project, Location::Host).await?).await
}

/// With `--env-name`, a name must not lead to a container of another project.
fn check_environment(session: &Session, container: &Container) -> Result<()> {
    let owner = container
        .labels
        .get(labels::PROJECT)
        .or(container.labels.get(STACK));
    match (owner, &session.endpoint.client.environment_project) {
        (Some(owner), Some(own)) if owner != own => Err(Error::conflict(format!(
            "container {} belongs to project {owner}, but `--env-name` selects project {own}",
            container.name
        ))),
        _ => Ok(()),
    }
}

/// Finds the container of a replica or a service on any node of the cluster.
pub(super) async fn find_task(
    session: &Session,
    project: Option<&str>,
    name: &str,
) -> Result<Option<String>> {
    let replicas_only = session.endpoint.client.as_docker;
    let found = task_container(&*session.membership().await?, project, name, replicas_only).await?;
    if let (Some(id), Some(_)) = (&found, &session.endpoint.client.environment_project) {
        check_environment(session, &session.host().await?.inspect_container(id).await?)?;
    }
    Ok(found)
}

/// How a command works through several containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    Concurrent,
    /// In the order of the arguments, because a container may need the links or namespaces of an earlier one.
    Sequential,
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
    /// For a command that has no project flags.
    pub(super) fn new(names: Vec<String>) -> Self {
        Self {
            project: ServiceFlags::default(),
            names,
        }
    }

    /// Keeps a container name as given, and expands a service to the names of its containers.
    pub(crate) async fn resolve(self, session: &Session, host: &dyn Host) -> Vec<Result<String>> {
        let flags = self.project.into_project_flags(session);
        let project = LazyCell::new(|| flags.load_or_name(&[]));
        let mut resolved = Vec::new();
        for name in self.names {
            match find(session, host, &name, || project.clone()).await {
                Err(error) => resolved.push(Err(error)),
                // The daemon does not know the `container_name` of a task.
                Ok(Target::Container(task))
                    if task.labels.contains_key(STACK)
                        && host.inspect_container(&name).await.is_err() =>
                {
                    resolved.push(Ok(task.id));
                }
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
        order: Order,
        action: impl AsyncFn(&dyn Host, &str) -> Result<()>,
    ) -> Outcome {
        let (host, action) = (&*session.host().await?, &action);
        let run = |name: String| async move {
            match action(host, &name).await {
                Err(error) if error.kind() != Kind::Unchanged => Err(error),
                _ => Ok(name),
            }
        };
        let names = self.resolve(session, host).await;
        if order == Order::Concurrent {
            return for_each_found(names, run).await;
        }
        let mut results = Vec::new();
        for name in names {
            results.push(match name {
                Ok(name) => run(name).await,
                Err(error) => Err(error),
            });
        }
        report(results)
    }
}
