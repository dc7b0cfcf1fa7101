//! Chooses the target of a command.

use orc_base::Result;
use orc_compose::job::reply::{Deployment, Located};
use orc_compose::job::request::{Locate, Origin};
use orc_compose::model::Project;
use orc_compose::record::Location;
use orc_compose::stack::objects::stack_of;
use orc_compose::state::deployed::Deployed;
use orc_compose::state::{labels, task_containers};
use orc_host::container::{Container, ContainerFilter};
use orc_terminal::out;
use orc_terminal::progress::Mode;

use crate::connection::Connection;
use crate::context::ProjectContext;
use crate::options::RunOptions;
use crate::scoped::check;

/// Opens the project on `location`, regardless of where it currently runs.
pub async fn open_at<'a>(
    connection: &'a dyn Connection,
    options: RunOptions,
    project: &'a Project,
    location: Location,
) -> Result<ProjectContext<'a>> {
    if let Some(namespace) = connection.namespace()? {
        check::check_project_name(&project.name, &namespace)?;
    }
    Ok(ProjectContext {
        options,
        project,
        connection,
        host: connection.host().await?,
        location,
        yes: false,
        origin: Origin::Person,
        is_target_chosen: false,
        deployment: None,
        turn: None,
        provider_outputs: Default::default(),
    })
}

/// Asks where the project is deployed, and where a command acts.
pub async fn locate(
    connection: &dyn Connection,
    project: &Project,
    requested: Option<Location>,
) -> Result<Located> {
    if connection.is_scoped() {
        let target = Location::Cluster;
        return Ok(Located {
            deployment: Deployment::Only(target),
            found: None,
            target,
        });
    }
    let networks = project
        .networks
        .values()
        .map(|network| network.name.clone())
        .collect();
    let question = Locate {
        requested,
        networks,
        is_in_group: connection.member().is_some(),
    };
    connection
        .projects()
        .await?
        .locate(&project.name, question)
        .await
}

/// Opens the project on the `requested` location, or else where it runs or last ran.
pub async fn open<'a>(
    connection: &'a dyn Connection,
    options: RunOptions,
    project: &'a Project,
    requested: Option<Location>,
) -> Result<ProjectContext<'a>> {
    if requested == Some(Location::Host) {
        check::require_socket(connection, "`--no-cluster`")?;
    }
    let (
        name,
        Located {
            deployment,
            found,
            target,
        },
    ) = (&project.name, locate(connection, project, requested).await?);
    if deployment == Deployment::Both {
        out::warning(&format!(
            "project {name} exists both on this host and on the cluster, and the two can write to the same volumes; this command acts on {target}: remove one copy with `orc down --no-cluster` or `orc down --cluster`"
        ));
    } else if let Some(found) = found.filter(|found| requested.unwrap_or(Location::Host) != *found)
        && !matches!(options.progress, Mode::Quiet | Mode::Json)
    {
        out::note(&format!("Project {name} runs on {found}"));
    }
    Ok(ProjectContext {
        is_target_chosen: requested.is_some(),
        deployment: Some(deployment),
        ..open_at(connection, options, project, target).await?
    })
}

/// The names of the Compose projects on the cluster; none if that does not respond.
pub async fn cluster_projects(connection: &dyn Connection) -> Vec<String> {
    let listed = orc_compose::state::target::optional(async {
        connection
            .membership()
            .await?
            .services()
            .await?
            .list_services()
            .await
    });
    let services = listed.await.unwrap_or_default();
    let names = services
        .iter()
        .filter(|service| service.spec.is_compose())
        .filter_map(|service| stack_of(&service.spec.labels));
    std::collections::BTreeSet::from_iter(names)
        .into_iter()
        .map(str::to_owned)
        .collect()
}

/// The containers of all projects, at one location or at both.
pub async fn all_containers(
    connection: &dyn Connection,
    only: Option<Location>,
) -> Result<Vec<Container>> {
    let mut all = Vec::new();
    if only != Some(Location::Cluster) && !connection.is_scoped() {
        let filter = ContainerFilter {
            labels: vec![(labels::PROJECT.into(), None)],
            ..ContainerFilter::everything()
        };
        let containers = connection.host().await?.list_containers(&filter).await?;
        all.extend(
            containers
                .into_iter()
                .filter(|item| item.spec.sandbox.is_none()),
        );
    }
    if only != Some(Location::Host)
        && orc_compose::state::target::is_manager(&*connection.membership().await?).await?
    {
        match task_containers_of_all_projects(connection).await {
            Err(error) if only.is_none() && !connection.is_scoped() => {
                out::warning(&format!("cannot list the cluster's projects: {error}"));
            }
            found => all.extend(found?),
        }
    }
    Ok(all)
}

async fn task_containers_of_all_projects(connection: &dyn Connection) -> Result<Vec<Container>> {
    let cluster = connection.membership().await?.services().await?;
    let (services, mut tasks) = (cluster.list_services().await?, cluster.list_tasks().await?);
    let projects = services.into_iter().filter_map(|service| {
        Some(Deployed {
            project: stack_of(&service.spec.labels)?.to_owned(),
            tasks: tasks
                .extract_if(.., |task| task.service == service.id)
                .collect(),
            services: vec![service],
        })
    });
    Ok(projects
        .flat_map(|item| task_containers::from_deployed(&item))
        .collect())
}
