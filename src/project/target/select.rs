//! Chooses the target of a command.

use orc_base::Result;
use orc_compose::model::Project;
use orc_compose::stack::deploy::stack_of;
use orc_compose::state::deployed::Deployed;
use orc_compose::state::{labels, task_containers};
use orc_host::container::{Container, ContainerFilter};
use orc_ui::out;
use orc_ui::progress::Mode;

use crate::connection::Connection;
use crate::execute::Work;
use crate::location::{self, Copies, Location};
use crate::lock::Expiry;
use crate::options::RunOptions;
use crate::scoped::check;
use crate::target::attached::Attached;
use crate::target::cluster::ClusterTarget;
use crate::target::host::HostTarget;

pub(super) fn implementation(location: Location) -> &'static dyn Attached {
    match location {
        Location::Host => &HostTarget,
        Location::Cluster => &ClusterTarget,
    }
}

/// The project at `location`, wherever it runs now.
pub async fn at<'a>(
    session: &'a dyn Connection,
    options: RunOptions,
    project: &'a Project,
    location: Location,
) -> Result<Work<'a>> {
    if let Some(namespace) = session.namespace()? {
        check::project_name(&project.name, &namespace)?;
    }
    Ok(Work {
        options,
        project,
        session,
        host: session.host().await?,
        target: implementation(location),
        expiry: Expiry::default(),
    })
}

/// `work` on the cluster if its project runs there, so that images are built for the nodes.
pub async fn for_build(mut work: Work<'_>) -> Work<'_> {
    let copies = location::find(work.session, &work.project.name).await;
    if !work.session.is_scoped() && matches!(copies, Ok(Copies::Only(Location::Cluster))) {
        work.target = implementation(Location::Cluster);
    }
    work
}

/// The project at the `requested` location, or else where it runs. A new project runs on the host.
pub async fn open<'a>(
    session: &'a dyn Connection,
    options: RunOptions,
    project: &'a Project,
    requested: Option<Location>,
) -> Result<Work<'a>> {
    if requested == Some(Location::Host) {
        check::needs_socket(session, "`--no-cluster`")?;
    }
    if session.is_scoped() {
        return at(session, options, project, Location::Cluster).await;
    }
    let name = &project.name;
    let location = match location::find(session, name).await? {
        Copies::None => {
            location::check_worker(session, project).await?;
            requested.unwrap_or(Location::Host)
        }
        Copies::Only(found) => {
            let is_implied = requested.unwrap_or(Location::Host) == found;
            if !is_implied && !matches!(options.progress, Mode::Quiet | Mode::Json) {
                out::note(&format!("Project {name} runs on {found}"));
            }
            requested.unwrap_or(found)
        }
        Copies::Both => {
            let chosen = requested.unwrap_or(Location::Host);
            out::warning(&format!(
                "project {name} exists both on this host and on the cluster, and the two can write to the same volumes; this command acts on {chosen}: remove one copy with `orc down --no-cluster` or `orc down --cluster`"
            ));
            chosen
        }
    };
    at(session, options, project, location).await
}

/// The containers of all projects, at one location or at both.
pub async fn all_containers(
    session: &dyn Connection,
    only: Option<Location>,
) -> Result<Vec<Container>> {
    let mut all = Vec::new();
    if only != Some(Location::Cluster) && !session.is_scoped() {
        let filter = ContainerFilter {
            labels: vec![(labels::PROJECT.into(), None)],
            ..ContainerFilter::everything()
        };
        let containers = session.host().await?.list_containers(&filter).await?;
        all.extend(
            containers
                .into_iter()
                .filter(|one| one.spec.sandbox.is_none()),
        );
    }
    if only != Some(Location::Host) && location::is_manager(session).await? {
        match task_containers_of_all_projects(session).await {
            Err(error) if only.is_none() && !session.is_scoped() => {
                out::warning(&format!("cannot list the cluster's projects: {error}"));
            }
            found => all.extend(found?),
        }
    }
    Ok(all)
}

async fn task_containers_of_all_projects(session: &dyn Connection) -> Result<Vec<Container>> {
    let cluster = session.membership().await?.services().await?;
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
        .flat_map(|one| task_containers::reported(&one))
        .collect())
}
