//! Finds the containers of a project, and resolves names that may be a container or a service.

pub mod actions;
pub mod diagnosis;
pub mod named;

pub mod one_off;
pub mod pause;
mod published;
pub mod related;
pub mod wait;

use orc_base::{Error, Kind, Result, spelling};
use orc_compose::model::Project;
use orc_compose::state::{labels, names};
use orc_host::Host;
use orc_host::container::{Container, ContainerFilter};

use crate::context::ProjectContext;

/// The result of resolving a name.
#[derive(Debug)]
pub enum Target {
    Container(Box<Container>),
    /// The containers of a service, sorted by replica number. Never empty.
    Service(Vec<Container>),
}

impl Target {
    /// The ID of the container, or the name of the service's first replica that runs, or else of its first.
    pub fn first(&self) -> &str {
        match self {
            Self::Container(container) => &container.id,
            Self::Service(containers) => {
                let running = containers.iter().find(|one| one.state.is_running());
                &running.unwrap_or(&containers[0]).name
            }
        }
    }
}

/// Resolves `name` as a full container name or ID, then as a service, then as an ID prefix.
pub async fn find(
    host: &dyn Host,
    name: &str,
    load: impl AsyncFnOnce() -> Result<Project>,
) -> Result<Target> {
    let container = host.inspect_container(name).await;
    let exact = container.as_ref().ok();
    let exact = exact.filter(|found| found.name == name || found.id == name);
    let as_target = |found: &Container| Ok(Target::Container(Box::new(found.clone())));
    // Another project's `container_name: db` must not hide this project's service `db`.
    let owner = exact.and_then(|found| found.labels.get(labels::PROJECT));
    let owner =
        owner.filter(|owner| exact.is_some_and(|it| it.name == name) && !name.starts_with(*owner));
    if let Some(found) = exact.filter(|_| owner.is_none()) {
        return as_target(found);
    }
    let project = load().await;
    let is_hidden =
        |project: &Project| owner != Some(&project.name) && project.service(name).is_some();
    if let Some(found) = exact.filter(|_| !project.as_ref().is_ok_and(is_hidden)) {
        return as_target(found);
    }
    if let Ok(project) = &project {
        let containers = service_containers(host, &project.name, name).await?;
        if !containers.is_empty() {
            return Ok(Target::Service(containers));
        }
    }
    // A service such as `db` may run on another node, and an ID may begin with its name.
    if let Ok(project) = &project
        && project.service(name).is_some()
        && !container
            .as_ref()
            .is_err_and(|error| error.kind() == Kind::Unavailable)
    {
        return Err(Error::not_found(format!(
            "service `{name}` of project {} has no container: start it with `orc up`",
            project.name
        )));
    }
    let not_found = match container {
        Ok(container) => return Ok(Target::Container(Box::new(container))),
        Err(error) if error.kind() == Kind::NotFound => error,
        Err(error) => return Err(error),
    };
    Err(match project {
        Ok(project) => project
            .no_such_service(name)
            .within(format!("container `{name}` not found")),
        Err(error) if error.kind() == Kind::NotFound => {
            with_suggestion(host, name, not_found).await
        }
        Err(error) => Error::not_found(format!(
            "container `{name}` not found, and the current Compose project cannot be loaded: {error}"
        )),
    })
}

/// Adds a spelling suggestion to a not-found error.
async fn with_suggestion(host: &dyn Host, name: &str, not_found: Error) -> Error {
    let containers = host.list_containers(&ContainerFilter::everything()).await;
    let containers = containers.unwrap_or_default();
    let names = containers.iter().map(|container| container.name.as_str());
    match spelling::nearest(name, names) {
        Some(near) => Error::not_found(format!("{not_found}: did you mean `{near}`?")),
        None => not_found,
    }
}

/// The containers of a service, sorted by replica number. One-off containers are excluded.
pub async fn service_containers(
    host: &dyn Host,
    project: &str,
    service: &str,
) -> Result<Vec<Container>> {
    let mut filter = ContainerFilter::labelled(labels::PROJECT, project);
    filter
        .labels
        .push((labels::SERVICE.into(), Some(service.into())));
    filter
        .labels
        .push((labels::ONE_OFF.into(), Some("False".into())));
    let mut containers = host.list_containers(&filter).await?;
    containers.sort_by_key(replica_number);
    Ok(containers)
}

pub fn replica_number(container: &Container) -> u64 {
    let number = container.labels.get(labels::CONTAINER_NUMBER);
    number
        .and_then(|number| number.parse().ok())
        .unwrap_or(u64::MAX)
}

/// The containers of `services`, or of all services, that match `filter`. Sorted by name.
pub async fn list(
    context: &ProjectContext<'_>,
    services: &[String],
    filter: ContainerFilter,
) -> Result<Vec<Container>> {
    let mut containers = context.containers(services).await?;
    containers.retain(|container| {
        names::belongs_to_any(container, services) && filter.matches(container)
    });
    containers.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(containers)
}

/// Rejects a service that the project does not define, unless only the project's name is known.
pub fn check_service(project: &Project, service: &str) -> Result<()> {
    if project.files.is_empty() || project.service(service).is_some() {
        return Ok(());
    }
    Err(project.no_such_service(service))
}

/// The replica of `service` with number `index`. For 0, the first running replica, or else a running one-off
/// container.
pub async fn replica(context: &ProjectContext<'_>, service: &str, index: u64) -> Result<Container> {
    let is_match = |container: &Container| match index {
        0 => container.state.is_running(),
        index => !names::is_one_off(container) && replica_number(container) == index,
    };
    replicas_first(context, service)
        .await?
        .into_iter()
        .find(is_match)
        .ok_or_else(|| match index {
            0 => Error::not_found(format!(
                "service `{service}` is not running: start it with `orc up`"
            )),
            index => no_such_replica(service, index),
        })
}

pub(crate) fn no_such_replica(service: &str, index: u64) -> Error {
    Error::not_found(format!(
        "service `{service}` has no container with index {index}"
    ))
}

/// The containers of a service, replicas first. An `index` of 0 selects all. Fails with `NotFound` if there
/// are none.
pub async fn replicas(
    context: &ProjectContext<'_>,
    service: &str,
    index: u64,
    one_offs: bool,
) -> Result<Vec<Container>> {
    let mut found = replicas_first(context, service).await?;
    found.retain(|container| {
        let one_off = names::is_one_off(container);
        (one_offs || !one_off) && (index == 0 || (!one_off && replica_number(container) == index))
    });
    match found.is_empty() {
        false => Ok(found),
        true if index > 0 => Err(no_such_replica(service, index)),
        true => Err(Error::not_found(format!(
            "service `{service}` of project {} has no containers: create them with `orc compose create`",
            context.project.name
        ))),
    }
}

/// All containers of a service, which may be an orphan: replicas by number, then one-off containers.
async fn replicas_first(context: &ProjectContext<'_>, service: &str) -> Result<Vec<Container>> {
    let all = ContainerFilter::everything();
    let mut found = list(context, &[service.into()], all).await?;
    if found.is_empty() {
        check_service(context.project, service)?;
    }
    found.retain(|container| !container.id.is_empty());
    found.sort_by_key(|container| (names::is_one_off(container), replica_number(container)));
    Ok(found)
}

/// Whether the container's service is defined and in an active profile. Always `true` if the project has no
/// Compose files.
pub fn is_active(project: &Project, container: &Container) -> bool {
    project.files.is_empty() || project.services.contains_key(names::service(container))
}
