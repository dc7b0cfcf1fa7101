//! A project directory stays in the checkout when its data moves to a volume. These checks keep services off that copy
//! where the project's own deployment does not know better.

use std::collections::BTreeSet;
use std::path::Path;

use orc_base::{Error, Result};
use orc_compose::job::notice::Report;
use orc_compose::model::service::Service;
use orc_compose::plan::Up;
use orc_compose::record::Location;
use orc_compose::record::data::{DataMount, DataSource, Inventory, OVERRIDE_HINT, overlaps};
use orc_compose::record::paths::relative_path;
use orc_host::swarm::volumes::{ClusterVolume, VolumeState};

use crate::context::ProjectContext;
use crate::data::{inventory, paths};
use crate::files::names;
use crate::record;

/// The volume that has taken the place of `path`, or of a part of it.
pub(crate) fn successor<'d>(
    context: &ProjectContext<'_>,
    data: &'d Inventory,
    path: &Path,
) -> Option<&'d DataMount> {
    data.mounts.iter().find(|mount| {
        matches!(mount.source, DataSource::Volume(_))
            && !mount.nodes.is_empty()
            && mount
                .path_in(context.project)
                .is_some_and(|own| overlaps(&own, path))
    })
}

fn bind_sources(service: &Service) -> impl Iterator<Item = &Path> {
    let binds = service.volumes.iter().filter(|mount| mount.kind == "bind");
    binds.filter_map(|mount| mount.source.as_deref().map(Path::new))
}

/// See [`Facts::outdated`](super::decide::Facts::outdated). Renaming a project's directory changes its name.
pub(super) async fn moved_by_others(
    context: &ProjectContext<'_>,
    up: &Up,
    data: &Inventory,
) -> Result<Vec<(String, String, ClusterVolume)>> {
    let (project, world, mut found) = (context.project, context.world, Vec::new());
    if project.relative_binds.is_empty() || !world.is_manager().await? {
        return Ok(found);
    }
    let local = world.active_node().await?;
    // Looking for the project's own directories reports a cluster that does not answer.
    let copies = orc_compose::state::target::optional(world.membership.volume_copies())
        .await
        .unwrap_or_default();
    let scope = up.scope(project)?;
    let services = scope.iter().filter_map(|name| project.service(name));
    for path in BTreeSet::from_iter(services.flat_map(bind_sources)) {
        let own = names::volume(project, path);
        if copies.iter().any(|copy| copy.name == own) || data.path_of(project, path).is_some() {
            continue;
        }
        for copy in copies
            .iter()
            .filter(|copy| copy.state == VolumeState::Bound)
        {
            let Some(other) = copy.name.strip_suffix(&own[project.name.len()..]) else {
                continue;
            };
            let is_moved = copy.node != local.name
                || context
                    .world
                    .host
                    .inspect_volume(&copy.name)
                    .await
                    .is_ok_and(|volume| volume.owns_data());
            if is_moved
                && let Some(state) = paths::inspect(context, "", path).await
                && let Ok(record) = record::read_at(world, other, Location::Cluster).await
                && record
                    .data
                    .directories
                    .values()
                    .any(|known| *known == state.identity)
            {
                found.push((relative_path(project, path), other.to_owned(), copy.clone()));
            }
        }
    }
    Ok(found)
}

/// For `stack deploy` in place of a project, which binds each path on whichever node runs the task.
pub(crate) async fn check_stack(context: &ProjectContext<'_>, allow_empty: bool) -> Result<()> {
    let project = context.project;
    let binds = Vec::from_iter(
        project
            .services
            .values()
            .flat_map(|service| bind_sources(service).map(|path| (&service.name, path))),
    );
    // Not every name of a stack is that of a project.
    if binds.is_empty()
        || !record::read(context)
            .await
            .is_ok_and(|record| record.location == Some(Location::Cluster))
    {
        return Ok(());
    }
    let (data, deployed) = (
        inventory::read(context, &context.observe().await?).await?,
        context.deployed().await?,
    );
    for (name, path) in binds {
        if deployed
            .service(&deployed.qualified_name(name))
            .is_some_and(|service| !service.spec.is_compose())
        {
            continue;
        }
        if let Some(mount) = successor(context, &data, path) {
            let text = format!(
                "service {name}: a stack mounts {}, but its data is in {mount}",
                path.display()
            );
            if !allow_empty {
                return Err(Error::conflict(format!(
                    "{text}: deploy with `orc up`, {OVERRIDE_HINT}"
                )));
            }
            context.warn(&text);
        } else if let Some(mount) = data.last_use(project, name, path) {
            context.warn(&format!(
                "service {name}: unlike `orc up`, a stack does not keep it with its data in {mount}: add a placement constraint"
            ));
        }
    }
    Ok(())
}
