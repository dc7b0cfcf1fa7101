//! Reads what a project has on its target, for the daemon's jobs and for the commands that only look.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_host::Host;
use orc_host::container::{Container, ContainerFilter};
use orc_host::swarm::{LocalNode, LocalState, Membership};

use crate::model::Project;
use crate::record::{Location, Running};
use crate::state::deployed::Deployed;
use crate::state::observe::{Observed, look_up_networks, observe};
use crate::state::{labels, names, task_containers};

/// A project on the host must not depend on the cluster's quorum.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Bounds a request to the cluster that a project on the host can do without.
pub async fn optional<T>(request: impl Future<Output = Result<T>>) -> Result<T> {
    let result = tokio::time::timeout(OPTIONAL_TIMEOUT, request).await;
    result.map_err(|_| {
        Error::timeout(format!(
            "the cluster did not respond within {}s",
            OPTIONAL_TIMEOUT.as_secs()
        ))
    })?
}

/// Whether the daemon is an active manager.
pub async fn is_manager(membership: &dyn Membership) -> Result<bool> {
    Ok(local_node(membership)
        .await?
        .is_some_and(|node| node.is_manager))
}

/// This daemon's node, if it is active in a cluster.
pub async fn local_node(membership: &dyn Membership) -> Result<Option<LocalNode>> {
    Ok(match membership.state().await? {
        LocalState::Active(node) => Some(node),
        _ => None,
    })
}

/// This daemon's node. Fails with `Unavailable` unless it is active in a cluster.
pub async fn active_node(membership: &dyn Membership) -> Result<LocalNode> {
    match membership.state().await? {
        LocalState::Active(node) => Ok(node),
        LocalState::Error { error, .. } => Err(Error::unavailable(error)),
        LocalState::Inactive => Err(Error::unavailable("this host is not in a cluster")),
    }
}

/// Whether the daemon is in a cluster.
pub async fn has_cluster(membership: &dyn Membership) -> Result<bool> {
    Ok(!matches!(membership.state().await?, LocalState::Inactive))
}

/// The project's services and tasks. Empty if there is no cluster yet.
pub async fn deployed(membership: &dyn Membership, project: &str) -> Result<Deployed> {
    if has_cluster(membership).await? {
        return Deployed::read(&*membership.services().await?, project).await;
    }
    Ok(Deployed {
        project: project.to_owned(),
        ..Deployed::default()
    })
}

#[derive(Clone, Copy)]
pub struct TargetView<'a> {
    pub host: &'a dyn Host,
    pub membership: &'a dyn Membership,
    pub project: &'a Project,
    pub location: Location,
}

impl TargetView<'_> {
    /// The daemon's objects that plans depend on. Of those, only the images belong to a project on the cluster.
    pub async fn observe(self) -> Result<Observed> {
        let mut observed = observe(self.host, &self.project.name).await?;
        match self.location {
            Location::Host => look_up_networks(self.host, self.project, &mut observed).await,
            Location::Cluster => {
                (
                    observed.containers,
                    observed.networks,
                    observed.volumes,
                    observed.routes,
                ) = Default::default();
            }
        }
        Ok(observed)
    }

    /// The project's services as they are deployed.
    pub async fn running(self, observed: &Observed) -> Result<Running> {
        if self.location == Location::Host {
            return Ok(Running::on_host(observed));
        }
        let deployed = deployed(self.membership, &self.project.name).await?;
        if deployed.services.is_empty() {
            return Ok(Running::default());
        }
        Running::on_cluster(
            &deployed,
            &self.membership.services().await?.list_networks().await?,
        )
    }

    /// Like [`Self::containers`], but asks no other node.
    pub async fn reported_containers(self) -> Result<Vec<Container>> {
        let name = &self.project.name;
        match self.location {
            Location::Host => {
                self.host
                    .list_containers(&ContainerFilter::labelled(labels::PROJECT, name))
                    .await
            }
            Location::Cluster => Ok(task_containers::from_deployed(
                &deployed(self.membership, name).await?,
            )),
        }
    }

    /// The project's containers, including at least those of `services`. Their IDs are valid on [`Self::host`].
    pub async fn containers(self, services: &[String]) -> Result<Vec<Container>> {
        if let (Location::Host, [service]) = (self.location, services) {
            let mut filter = ContainerFilter::labelled(labels::PROJECT, &self.project.name);
            filter
                .labels
                .push((labels::SERVICE.into(), Some(service.clone())));
            return self.host.list_containers(&filter).await;
        }
        let mut containers = self.reported_containers().await?;
        if self.location == Location::Host {
            return Ok(containers);
        }
        containers.retain(|container| names::belongs_to_any(container, services));
        for container in containers
            .iter_mut()
            .filter(|container| !names::is_one_off(container))
        {
            let service = self.project.service(names::service(container));
            // A sidecar has no label with its image's name.
            if let Some(service) = service.filter(|_| container.spec.image.starts_with("sha256:")) {
                container.spec.image = service.image_name(&self.project.name);
            }
            if let Some(name) = service.and_then(|service| service.container_name.clone()) {
                container.name = name;
            }
        }
        Ok(task_containers::inspect_all(self.host, containers).await)
    }
}
