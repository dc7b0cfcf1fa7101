//! Chooses the target of a command.

use orc_base::Result;
use orc_compose::model::Project;
use orc_compose::stack::objects::stack_of;
use orc_compose::state::deployed::Deployed;
use orc_compose::state::{labels, task_containers};
use orc_host::container::{Container, ContainerFilter};
use orc_terminal::out;
use orc_terminal::progress::Mode;

use crate::connection::Connection;
use crate::deploy::execute::ProjectContext;
use crate::deploy::lock::LockExpiry;
use crate::deploy::options::RunOptions;
use crate::deploy::record;
use crate::scoped::check;
use crate::target::attached::AttachTarget;
use crate::target::cluster::ClusterTarget;
use crate::target::host::HostTarget;
use crate::target::location::{self, Deployment, Location};

pub(super) fn implementation(location: Location) -> &'static dyn AttachTarget {
    match location {
        Location::Host => &HostTarget,
        Location::Cluster => &ClusterTarget,
    }
}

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
        target: implementation(location),
        expiry: LockExpiry::default(),
        is_source_run: false,
        inherited_logins: Default::default(),
    })
}

/// Switches `context` to the cluster if its project runs there, so that images are built for the nodes.
pub async fn for_build(mut context: ProjectContext<'_>) -> ProjectContext<'_> {
    let deployment = location::find(context.connection, &context.project.name).await;
    if !context.connection.is_scoped()
        && matches!(deployment, Ok(Deployment::Only(Location::Cluster)))
    {
        context.target = implementation(Location::Cluster);
    }
    context
}

/// Opens the project on the `requested` location, or else where it runs or last ran. A new project runs on the
/// host, except on a member of a context group that has a cluster.
pub async fn open<'a>(
    connection: &'a dyn Connection,
    options: RunOptions,
    project: &'a Project,
    requested: Option<Location>,
) -> Result<ProjectContext<'a>> {
    if requested == Some(Location::Host) {
        check::require_socket(connection, "`--no-cluster`")?;
    }
    if connection.is_scoped() {
        return open_at(connection, options, project, Location::Cluster).await;
    }
    let name = &project.name;
    let announce = |found: Location| {
        let is_implied = requested.unwrap_or(Location::Host) == found;
        if !is_implied && !matches!(options.progress, Mode::Quiet | Mode::Json) {
            out::note(&format!("Project {name} runs on {found}"));
        }
        requested.unwrap_or(found)
    };
    let location = match location::find(connection, name).await? {
        Deployment::None => {
            location::check_worker(connection, project).await?;
            match requested {
                Some(requested) => requested,
                None if !location::is_manager(connection).await? => Location::Host,
                None => match record::read_at(connection, name, Location::Host)
                    .await
                    .ok()
                    .and_then(|record| record.location)
                {
                    Some(Location::Cluster) => announce(Location::Cluster),
                    None if connection.member().is_some() => Location::Cluster,
                    _ => Location::Host,
                },
            }
        }
        Deployment::Only(found) => announce(found),
        Deployment::Both => {
            let chosen = requested.unwrap_or(Location::Host);
            out::warning(&format!(
                "project {name} exists both on this host and on the cluster, and the two can write to the same volumes; this command acts on {chosen}: remove one copy with `orc down --no-cluster` or `orc down --cluster`"
            ));
            chosen
        }
    };
    open_at(connection, options, project, location).await
}

/// The names of the Compose projects on the cluster; none if that does not respond.
pub async fn cluster_projects(connection: &dyn Connection) -> Vec<String> {
    let listed = record::optional(async {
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
    if only != Some(Location::Host) && location::is_manager(connection).await? {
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
