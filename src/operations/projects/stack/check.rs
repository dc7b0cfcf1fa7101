//! Rejects a project before any of it is deployed, if the cluster would reject one of its services.

use orc_base::{Error, Result};
use orc_compose::model::Project;
use orc_compose::plan::Up;
use orc_compose::stack::model::Stack;
use orc_compose::stack::position::locate_error;
use orc_compose::stack::resources::Surroundings;
use orc_compose::stack::volumes::containers;
use orc_compose::state::deployed::Deployed;
use orc_compose::state::labels;
use orc_host::container::ContainerFilter;
use orc_host::swarm::ServiceSpec;
use orc_swarm::lower::check::{check, check_projects};
use orc_swarm::lower::export::compose_name;

use crate::context::ProjectContext;

/// Checks external networks and volumes, and ports. A kubeconfig does not show them all.
pub(crate) async fn check_surroundings(
    context: &ProjectContext<'_>,
    up: &Up,
    stack: &Stack,
    deployed: &Deployed,
) -> Result<()> {
    let (project, mut found) = (context.project, Surroundings::default());
    if context.world.is_scoped() {
        return Ok(());
    }
    let has_external_volume = project.volumes.values().any(|volume| volume.external);
    if context.has_cluster().await? {
        let cluster = context.services().await?;
        found.networks = cluster.list_networks().await?;
        let has_new_port = |spec: &ServiceSpec| {
            !spec.ports.is_empty()
                && deployed
                    .service(&spec.name)
                    .is_none_or(|old| old.spec.ports != spec.ports)
        };
        if deployed.services.is_empty()
            || !stack.changed_networks.is_empty()
            || stack.services.iter().any(has_new_port)
        {
            found.services = cluster.list_services().await?;
        }
        if has_external_volume {
            let copies = context.world.membership.volume_copies().await?;
            found
                .volumes
                .extend(copies.into_iter().map(|copy| copy.name));
        }
    }
    check_projects(
        &stack.services,
        &stack.networks,
        &found.services,
        &found.networks,
    )?;
    found.services.retain(|service| {
        let (name, key) = (&service.spec.name, deployed.key(&service.spec.name));
        let is_removed = deployed.service(name).is_some()
            && (up.remove.contains(key) || up.remove_orphans && project.service(key).is_none());
        let is_updated = stack
            .services
            .iter()
            .flat_map(containers)
            .any(|(other, _)| other == name);
        !is_removed && !is_updated && service.parent_service().is_none()
    });
    if has_external_volume {
        found.volumes.extend(
            context
                .world
                .host
                .list_volumes()
                .await?
                .into_iter()
                .map(|volume| volume.name),
        );
    }
    found.local_networks = context.world.host.list_networks().await?;
    found.containers = context
        .world
        .host
        .list_containers(&ContainerFilter::default())
        .await?;
    found.containers.retain(|container| {
        container.spec.sandbox.is_none()
            && container.labels.get(labels::PROJECT) != Some(&project.name)
    });
    found.check(project, stack, deployed)
}

/// Reports each invalid service with its file and line.
pub(crate) fn validate_services(project: &Project, stack: &Stack) -> Result<()> {
    let all = stack.services.iter().enumerate();
    Error::all(all.filter_map(|(index, spec)| {
        let error = check(spec, &stack.services[..index]).err()?;
        Some(locate_error(
            project,
            compose_name(spec, &spec.name),
            &error,
        ))
    }))
}
