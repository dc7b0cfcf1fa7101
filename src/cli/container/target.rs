//! What a NAME is: a container, or else a service of the project in the current directory.

use orc_base::{Error, Kind, Result, spelling};
use orc_compose::state::labels;
use orc_host::Host;
use orc_host::container::{Container, ContainerFilter};
use orc_host::swarm::TaskState;

use crate::cli::project::ProjectFlags;
use crate::cli::session::Session;

/// What was found under a name.
#[derive(Debug)]
pub(crate) enum Target {
    /// A container.
    Container(Box<Container>),
    /// The containers of a service, in order of their number; at least one.
    Service(Vec<Container>),
}

impl Target {
    /// The names of the containers.
    pub(crate) fn names(&self) -> Vec<String> {
        match self {
            Self::Container(container) => vec![container.id.clone()],
            Self::Service(containers) => containers
                .iter()
                .map(|container| container.name.clone())
                .collect(),
        }
    }
}

/// Looks `name` up: a container's whole name or id comes first, then a service, then the beginning of an id.
pub(crate) async fn find(host: &dyn Host, name: &str, flags: &ProjectFlags) -> Result<Target> {
    let container = host.inspect_container(name).await;
    if let Ok(container) = &container
        && (container.name == name || container.id == name)
    {
        return Ok(Target::Container(Box::new(container.clone())));
    }
    let project = flags.load_or_name(&[]);
    if let Ok(project) = &project {
        let containers = service(host, &project.name, name).await?;
        if !containers.is_empty() {
            return Ok(Target::Service(containers));
        }
    }
    let missing = match container {
        Ok(container) => return Ok(Target::Container(Box::new(container))),
        Err(error) if error.kind() == Kind::NotFound => error,
        Err(error) => return Err(error),
    };
    Err(match project {
        Ok(project) if project.service(name).is_some() => Error::not_found(format!(
            "service `{name}` of project {} has no container: start it with `orc up`",
            project.name
        )),
        Ok(project) => project
            .no_such_service(name)
            .within(format!("container `{name}` not found")),
        Err(error) if error.kind() == Kind::NotFound => with_nearest(host, name, missing).await,
        Err(error) => Error::not_found(format!(
            "container `{name}` not found, and the current Compose project cannot be loaded: {error}"
        )),
    })
}

/// The container of a running task of the cluster, on whichever node: of a service of `project`, or of one by its
/// whole name. An `index` of 0 is any. Nothing when there is none, or this machine manages no cluster.
pub(crate) async fn task(
    session: &Session,
    project: Option<&str>,
    service: &str,
    index: u64,
) -> Result<Option<String>> {
    let services = session.membership().await?.services().await?;
    let all = match services.list_services().await {
        Err(error) if error.kind() == Kind::Unavailable => return Ok(None),
        all => all?,
    };
    let names = [
        project.map(|project| format!("{project}_{service}")),
        Some(service.to_owned()),
    ];
    let mut names = names.into_iter().flatten();
    let Some(found) = names.find_map(|name| all.iter().find(|one| one.spec.name == name)) else {
        return Ok(None);
    };
    let mut tasks = services.list_tasks().await?;
    tasks.retain(|task| {
        let is_meant = index == 0 || task.slot == index;
        task.service == found.id && task.state == TaskState::Running && is_meant
    });
    let first = tasks
        .into_iter()
        .min_by_key(|task| (!task.is_current, task.slot));
    Ok(first.map(|task| task.container))
}

/// What is missing, and the container that was probably meant.
async fn with_nearest(host: &dyn Host, name: &str, missing: Error) -> Error {
    let containers = host.list_containers(&ContainerFilter::everything()).await;
    let containers = containers.unwrap_or_default();
    let names = containers.iter().map(|container| container.name.as_str());
    match spelling::nearest(name, names) {
        Some(near) => Error::not_found(format!("{missing}: did you mean `{near}`?")),
        None => missing,
    }
}

/// The containers of several names, each once.
pub(crate) async fn names(
    host: &dyn Host,
    names: &[String],
    flags: &ProjectFlags,
) -> Vec<Result<String>> {
    let mut found: Vec<Result<String>> = Vec::new();
    for name in names {
        match find(host, name, flags).await {
            Err(error) => found.push(Err(error)),
            // As it was typed, so that it is printed as it was typed.
            Ok(Target::Container(_)) => found.push(Ok(name.clone())),
            Ok(target) => found.extend(target.names().into_iter().map(Ok)),
        }
    }
    found
}

/// The containers of a service in order of their number, one-offs not among them.
pub(crate) async fn service(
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
    containers.sort_by_key(number);
    Ok(containers)
}

/// Which replica a container is.
pub(crate) fn number(container: &Container) -> u64 {
    let number = container.labels.get(labels::CONTAINER_NUMBER);
    number
        .and_then(|number| number.parse().ok())
        .unwrap_or(u64::MAX)
}
