//! Finds out whether a project runs on the host or on its cluster, and chooses the target of a command.

use orc_base::{Error, Result};
use orc_compose::job::reply::{Deployment, Located};
use orc_compose::job::request::Locate;
use orc_compose::record::Location;
use orc_compose::stack::objects::stack_of;
use orc_compose::stack::volumes::has_generated_name;
use orc_compose::state::deployed::Deployed;
use orc_compose::state::replicas::Replicas;
use orc_compose::state::{labels, names};
use orc_host::container::ContainerFilter;
use orc_host::swarm::volumes::VolumeState;
use orc_host::swarm::{LocalNode, LocalState, STACK};
use orc_host::volume::project_files::is_project_volume;

use crate::world::World;

/// Looks for a project on the host and on the cluster.
pub(crate) async fn find(world: &World, project: &str) -> Result<Deployment> {
    if world.is_scoped() {
        return Ok(Deployment::Only(Location::Cluster));
    }
    let (on_host, is_manager) = tokio::try_join!(is_on_host(world, project), world.is_manager())?;
    let on_cluster = is_manager
        && match async { Deployed::read(&*world.membership.services().await?, project).await }.await
        {
            // A project that runs on the host must not depend on the cluster's quorum.
            Err(_) if on_host => false,
            listed => !listed?.services.is_empty(),
        };
    Ok(match (on_host, on_cluster) {
        (false, false) if is_manager && has_cluster_leftovers(world, project).await? => {
            Deployment::Only(Location::Cluster)
        }
        (false, false) => Deployment::None,
        (true, false) => Deployment::Only(Location::Host),
        (false, true) => Deployment::Only(Location::Cluster),
        (true, true) => Deployment::Both,
    })
}

async fn is_on_host(world: &World, project: &str) -> Result<bool> {
    // Every command asks this, and the newest container usually answers it.
    for limit in [Some(1), None] {
        let filter = ContainerFilter {
            limit,
            ..ContainerFilter::labelled(labels::PROJECT, project)
        };
        let containers = world.host.list_containers(&filter).await?;
        let is_found = containers
            .iter()
            .any(|container| container.spec.sandbox.is_none() && !names::is_one_off(container));
        if is_found || containers.is_empty() {
            return Ok(is_found);
        }
    }
    Ok(false)
}

/// Whether a project without services still has overlay networks, or data that only another node holds. On
/// this host it would start with empty volumes.
async fn has_cluster_leftovers(world: &World, project: &str) -> Result<bool> {
    let membership = world.membership.clone();
    let networks = membership.services().await?.list_networks().await?;
    if networks
        .iter()
        .any(|network| stack_of(&network.spec.labels) == Some(project))
    {
        return Ok(true);
    }
    let mut copies = membership.volume_copies().await?;
    let (local_name, inherited) = (
        world.active_node().await?.name,
        inherited_volumes(world, project).await?,
    );
    copies.retain(|copy| {
        let is_needed = if has_generated_name(&copy.name) {
            inherited
                .values()
                .flatten()
                .any(|replica| replica.has_volume(&copy.name))
        } else if copy.project.is_empty() {
            // A volume restored from a backup has no project label. Project directories are excluded, because
            // the host fetches them itself.
            copy.name.starts_with(&format!("{project}_")) && !is_project_volume(&copy.name)
        } else {
            copy.project == project
        };
        is_needed && copy.state == VolumeState::Bound
    });
    let is_here = |name: &str| {
        copies
            .iter()
            .any(|copy| copy.name == name && copy.node == local_name)
    };
    Ok(copies.iter().any(|copy| !is_here(&copy.name)))
}

/// Fails if the project runs on the cluster and this node cannot list services. Such a node can still see its
/// own tasks and find overlay networks by name.
async fn check_worker(world: &World, name: &str, question: &Locate) -> Result<()> {
    let state = world.membership.state().await;
    if !matches!(
        state,
        Ok(LocalState::Error { .. }
            | LocalState::Active(LocalNode {
                is_manager: false,
                ..
            }))
    ) {
        return Ok(());
    }
    let host = &world.host;
    let mut is_deployed = !host
        .list_containers(&ContainerFilter::labelled(STACK, name))
        .await?
        .is_empty();
    for network in &question.networks {
        let found = host.inspect_network(network).await;
        is_deployed |= found.is_ok_and(|found| stack_of(&found.spec.labels) == Some(name));
    }
    // On a member of a group, a new project belongs on the cluster.
    if let Ok(LocalState::Error { node, error }) = state
        && (question.is_in_group || is_deployed && node.is_locked)
    {
        return Err(Error::unavailable(error).within(format!("project {name} needs the cluster")));
    }
    if is_deployed {
        return Err(Error::conflict(format!(
            "project {name} runs on the cluster, which this node cannot manage: run the command on a manager, or choose another project name with `-p`"
        )));
    }
    Ok(())
}

/// The anonymous volumes that the journal keeps for the project's services.
pub(crate) async fn inherited_volumes(world: &World, project: &str) -> Result<Replicas> {
    if world.is_scoped() || project.parse::<orc_base::Name>().is_err() {
        return Ok(Replicas::new());
    }
    Ok(world.records.journal(project).await?.replicas)
}

/// The requested target, or else where the project runs or last ran. A new project runs on the host, except on a member
/// of a context group that has a cluster.
pub(crate) async fn choose(world: &World, project: &str, question: &Locate) -> Result<Located> {
    let (deployment, mut default) = (find(world, project).await?, Location::Host);
    let found = match deployment {
        Deployment::Only(found) => Some(found),
        Deployment::Both => None,
        Deployment::None => {
            check_worker(world, project, question).await?;
            let mut last = None;
            if question.requested.is_none() && world.is_manager().await? {
                last = world
                    .records
                    .read(project, Location::Host)
                    .await
                    .ok()
                    .and_then(|record| record.location);
                if question.is_in_group {
                    default = Location::Cluster;
                }
            }
            last
        }
    };
    Ok(Located {
        deployment,
        found,
        target: question.requested.or(found).unwrap_or(default),
    })
}
