//! The `NAME...` arguments of commands that accept both containers and Compose services.
//!
//! Called as `docker`, a name is never a service: scripts run `docker rm -f db` in a project's directory.

use clap::Args;
use orc_base::{Error, Kind, Result};
use orc_commands::cluster::task_container;
use orc_compose::model::Project;
use orc_compose::record::Location;
use orc_compose::state::{labels, names};
use orc_deploy::containers::{self, Target, named};
use orc_deploy::protection::environment::check_selected;
use orc_deploy::select;
use orc_deploy::worktree::settings::container_name;
use orc_host::Host;
use orc_host::container::{Container, ContainerFilter};
use orc_host::swarm::STACK;
use tokio::sync::OnceCell;

use crate::container::selection::{Found, Selection};
use crate::project::{ProjectFlags, ServiceFlags};
use crate::session::Session;

/// Finds a container, or a service of the project that `load` returns.
pub(super) async fn find(
    session: &Session,
    host: &dyn Host,
    name: &str,
    load: impl AsyncFnOnce() -> Result<Project>,
) -> Result<Target> {
    check_protection(session).await?;
    let name = &own_name(session, name)?;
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

/// In a worktree that runs a copy, the name of a container of the original means the copy's. The team's scripts use it.
pub(crate) fn own_name(session: &Session, name: &str) -> Result<String> {
    let daemon = || ProjectFlags::for_daemon(&session.endpoint).daemon_key();
    match std::env::current_dir() {
        Ok(directory) => container_name(&directory, daemon, name),
        Err(_) => Ok(name.to_owned()),
    }
}

/// The name or ID of the container that [`find_first`] finds.
pub(super) async fn find_one(session: &Session, host: &dyn Host, name: &str) -> Result<String> {
    Ok(find_first(session, host, name).await?.id()?.to_owned())
}

/// Loads the project when a name first needs it, and only once.
fn loader(flags: &ProjectFlags, session: &Session) -> impl AsyncFn() -> Result<Project> {
    let project = OnceCell::new();
    async move || {
        project
            .get_or_init(|| flags.load_running(session))
            .await
            .clone()
    }
}

/// Finds the container that `name` means to a command that works on one: for a service, its first replica that
/// runs, or else its first.
pub(super) async fn find_first(session: &Session, host: &dyn Host, name: &str) -> Result<Found> {
    let flags = ServiceFlags::default().into_project_flags(session);
    let load = loader(&flags, session);
    match find_all(session, host, name, &load).await {
        Ok(mut all) => {
            let running = all
                .iter()
                .position(|found| found.container.state.is_running());
            Ok(all.swap_remove(running.unwrap_or(0)))
        }
        Err(error) if error.kind() == Kind::NotFound && session.is_manager().await => {
            let project = load().await.ok().map(|project| project.name);
            let id = find_task(session, project.as_deref(), name)
                .await?
                .ok_or(error)?;
            Ok(Found::new(&host.inspect_container(&id).await?, name, &id))
        }
        Err(error) => Err(error),
    }
}

/// Finds the container that `name` means, or all replicas of the service, also on a cluster. Never empty.
async fn find_all(
    session: &Session,
    host: &dyn Host,
    name: &str,
    load: impl AsyncFn() -> Result<Project>,
) -> Result<Vec<Found>> {
    let name = &own_name(session, name)?;
    match find(session, host, name, &load).await {
        Ok(Target::Container(container)) => {
            // The daemon does not know the `container_name` of a task.
            let is_alias =
                container.labels.contains_key(STACK) && host.inspect_container(name).await.is_err();
            let handle = if is_alias {
                container.id.as_str()
            } else {
                name
            };
            Ok(vec![Found::new(&container, name, handle)])
        }
        Ok(Target::Service(replicas)) => {
            Ok(Vec::from_iter(replicas.iter().map(|replica| {
                Found::new(replica, &replica.name, &replica.name)
            })))
        }
        Err(error)
            if error.kind() == Kind::NotFound
                && !session.endpoint.client.as_docker
                && let Ok(project) = load().await
                && containers::check_service(&project, name).is_ok()
                && session.is_manager().await =>
        {
            let options = ProjectFlags::default().run_options();
            let context = select::open_at(session, options, &project, Location::Cluster).await?;
            let mut replicas = containers::list(
                &context,
                std::slice::from_ref(name),
                ContainerFilter::everything(),
            )
            .await?;
            replicas.retain(|replica| !names::is_one_off(replica));
            replicas.sort_by_key(containers::replica_number);
            if replicas.is_empty() {
                return Err(error);
            }
            Ok(Vec::from_iter(replicas.iter().map(|replica| Found {
                cluster_service: Some(name.to_owned()),
                ..Found::new(replica, &replica.name, &replica.id)
            })))
        }
        Err(error) => Err(error),
    }
}

/// For a command whose names are usually something else: the project and the replicas, if `name` is a service
/// and no container. Other names cause no warning, download or decryption.
pub(crate) async fn find_if_service(session: &Session, name: &str) -> Option<(String, Vec<Found>)> {
    if session.endpoint.client.as_docker {
        return None;
    }
    let project = ProjectFlags::for_daemon(&session.endpoint)
        .load_offline()
        .ok()?;
    containers::check_service(&project, name).ok()?;
    let host = session.host().await.ok()?;
    let all = find_all(session, &*host, name, async || Ok(project.clone()))
        .await
        .ok()?;
    (all[0].name != name).then_some((project.name, all))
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
pub(super) fn check_environment(session: &Session, container: &Container) -> Result<()> {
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
    let name = &own_name(session, name)?;
    let replicas_only = session.endpoint.client.as_docker;
    let found = task_container(&*session.membership().await?, project, name, replicas_only).await?;
    if let (Some(id), Some(_)) = (&found, &session.endpoint.client.environment_project) {
        check_environment(session, &session.host().await?.inspect_container(id).await?)?;
    }
    Ok(found)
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
    pub(crate) fn new(names: Vec<String>) -> Self {
        Self {
            project: ServiceFlags::default(),
            names,
        }
    }

    /// Keeps a container name as given, and expands a service to its replicas.
    pub(crate) async fn resolve(self, session: &Session) -> Result<Selection<'_>> {
        let host = session.host().await?;
        let flags = self.project.into_project_flags(session);
        let mut found = Vec::new();
        {
            let load = loader(&flags, session);
            for name in &self.names {
                match find_all(session, &*host, name, &load).await {
                    Ok(all) => found.extend(all.into_iter().map(Ok)),
                    Err(error) => found.push(Err(error)),
                }
            }
        }
        Ok(Selection::new(session, flags, found))
    }
}
