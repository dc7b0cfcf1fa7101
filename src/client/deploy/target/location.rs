//! Finds out whether a project runs on the host or on its cluster.

use orc_base::{Error, Result};
use orc_compose::model::Project;
pub use orc_compose::record::Location;
use orc_compose::stack::objects::stack_of;
use orc_compose::stack::volumes::has_generated_name;
use orc_compose::state::deployed::Deployed;
use orc_compose::state::labels;
use orc_host::container::ContainerFilter;
use orc_host::swarm::volumes::VolumeState;
use orc_host::swarm::{LocalNode, LocalState, STACK};
use orc_host::volume::project_files::is_project_volume;

use crate::connection::Connection;
use crate::containers::names;
use crate::handover::replicas;

/// Where a project is currently deployed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Deployment {
    /// It is not deployed.
    None,
    /// It is deployed on one target.
    Only(Location),
    /// Releases before 0.3.0 could leave a project on both targets.
    Both,
}

/// Whether the daemon is an active manager.
pub async fn is_manager(connection: &dyn Connection) -> Result<bool> {
    Ok(local_node(connection)
        .await?
        .is_some_and(|node| node.is_manager))
}

/// This daemon's node, if it is active in a cluster.
pub(crate) async fn local_node(connection: &dyn Connection) -> Result<Option<LocalNode>> {
    Ok(match connection.membership().await?.state().await? {
        LocalState::Active(node) => Some(node),
        _ => None,
    })
}

/// Looks for a project on the host and on the cluster.
pub async fn find(connection: &dyn Connection, project: &str) -> Result<Deployment> {
    if connection.is_scoped() {
        return Ok(Deployment::Only(Location::Cluster));
    }
    let filter = ContainerFilter::labelled(labels::PROJECT, project);
    let host = connection.host().await?;
    let (containers, is_manager) =
        tokio::try_join!(host.list_containers(&filter), is_manager(connection))?;
    let on_host = containers
        .iter()
        .any(|container| container.spec.sandbox.is_none() && !names::is_one_off(container));
    let on_cluster = is_manager
        && match async {
            Deployed::read(&*connection.membership().await?.services().await?, project).await
        }
        .await
        {
            // A project that runs on the host must not depend on the cluster's quorum.
            Err(_) if on_host => false,
            listed => !listed?.services.is_empty(),
        };
    Ok(match (on_host, on_cluster) {
        (false, false) if is_manager && has_cluster_leftovers(connection, project).await? => {
            Deployment::Only(Location::Cluster)
        }
        (false, false) => Deployment::None,
        (true, false) => Deployment::Only(Location::Host),
        (false, true) => Deployment::Only(Location::Cluster),
        (true, true) => Deployment::Both,
    })
}

/// This daemon's node. Fails with `Unavailable` unless it is active in a cluster.
pub(crate) async fn active_node(connection: &dyn Connection) -> Result<LocalNode> {
    match connection.membership().await?.state().await? {
        LocalState::Active(node) => Ok(node),
        LocalState::Error { error, .. } => Err(Error::unavailable(error)),
        LocalState::Inactive => Err(Error::unavailable("this host is not in a cluster")),
    }
}

/// Whether a project without services still has overlay networks, or data that only another node holds. On
/// this host it would start with empty volumes.
async fn has_cluster_leftovers(connection: &dyn Connection, project: &str) -> Result<bool> {
    let membership = connection.membership().await?;
    let networks = membership.services().await?.list_networks().await?;
    if networks
        .iter()
        .any(|network| stack_of(&network.spec.labels) == Some(project))
    {
        return Ok(true);
    }
    let mut copies = membership.volume_copies().await?;
    let (local_name, inherited) = (
        active_node(connection).await?.name,
        replicas::read(connection, project).await?,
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
pub(crate) async fn check_worker(connection: &dyn Connection, project: &Project) -> Result<()> {
    let state = connection.membership().await?.state().await;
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
    let (host, name) = (connection.host().await?, project.name.as_str());
    let mut is_deployed = !host
        .list_containers(&ContainerFilter::labelled(STACK, name))
        .await?
        .is_empty();
    for network in project.networks.values() {
        let found = host.inspect_network(&network.name).await;
        is_deployed |= found.is_ok_and(|found| stack_of(&found.spec.labels) == Some(name));
    }
    // On a member of a group, a new project belongs on the cluster.
    if let Ok(LocalState::Error { node, error }) = state
        && (connection.member().is_some() || is_deployed && node.is_locked)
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

/// The error for a command that targets `requested` while the project runs on the other target.
pub fn wrong_target_error(project: &str, requested: Location) -> Error {
    Error::conflict(format!(
        "project {project} runs on {}, not on {requested}: move it with `orc up {}`",
        requested.other(),
        requested.flag()
    ))
}
