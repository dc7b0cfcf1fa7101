//! Compares the mounts of a Compose file with the inventory, before anything changes.
//!
//! An edit that plainly asks for other data gets a warning. Anything else that would lose sight of data is refused.

use std::collections::BTreeSet;
use std::path::Path;

use orc_base::{Error, Result};
use orc_compose::job::notice::Report;
use orc_compose::job::reply::Deployment;
use orc_compose::model::service::Service;
use orc_compose::plan::{Recreate, Up};
use orc_compose::record::Location;
use orc_compose::record::data::{Change, DataMount, DataSource, Inventory, is_shared};
use orc_compose::stack::position::locate;
use orc_compose::state::observe::Observed;
use orc_compose::state::standby::stranded;
use orc_compose::state::target::optional;
use orc_host::swarm::volumes::{ClusterVolume, VolumeState};
use orc_host::volume::is_data_path;

use crate::context::ProjectContext;
use crate::data::outdated::{self, OVERRIDE_HINT};
use crate::data::paths::{self, inspect};
use crate::files::server::shares_directory;
use crate::target::location;

/// Returns the warnings.
pub(crate) async fn check(
    context: &ProjectContext<'_>,
    up: &Up,
    data: &Inventory,
    observed: &Observed,
) -> Result<Vec<String>> {
    let (project, mut warnings, mut errors) = (context.project, Vec::new(), Vec::new());
    outdated::check_new_project(context, up, data).await?;
    let is_scoped = context.world.is_scoped();
    if !is_scoped && data.existing.is_empty() && !up.allow_empty_volumes {
        check_standbys(context).await?;
    }
    if is_scoped && data.existing.is_empty() {
        warnings = unrecorded_volumes(context, data).await?;
    }
    for service in up
        .scope(project)?
        .iter()
        .filter_map(|name| project.service(name))
    {
        let name = &service.name;
        let exists = data.existing.contains(name);
        if up.unchanged.contains(name) || exists && up.recreate_of(name) == Recreate::Never {
            continue;
        }
        let located = |text: String| locate(project, &format!("services.{name}.volumes: {text}"));
        let binds = service
            .volumes
            .iter()
            .filter(|mount| mount.kind == "bind" && context.location() == Location::Host);
        for (path, target) in
            binds.filter_map(|mount| Some((Path::new(mount.source.as_ref()?), &mount.target)))
        {
            if let Some(mount) = data
                .last_use(project, name, path)
                .filter(|mount| !mount.nodes.contains(""))
                && !is_shared(service, path)
                && !project.relative_binds.contains(path)
                && has_data(context, mount).await
            {
                let text = located(format!(
                    "the data of {target} is in {mount}, which this host cannot mount"
                ));
                if !up.allow_empty_volumes {
                    errors.push(Error::conflict(format!("{text}: run the project on the cluster, declare the path in `x-orc-shared`, {OVERRIDE_HINT}")));
                }
                warnings.push(text);
            }
        }
        if up.rollback && !is_scoped {
            warnings.extend(
                removed_volumes(context, data, service)
                    .await?
                    .into_iter()
                    .map(located),
            );
        }
        let qualified = format!("{}_{name}", project.name);
        if !exists && !observed.inherited_volumes.contains_key(&qualified) {
            let volumes = data
                .anonymous
                .get(&qualified)
                .into_iter()
                .flatten()
                .flat_map(|replica| &replica.volumes);
            warnings.extend(volumes.map(|(target, volume)| {
                located(format!(
                    "the data of {target} is left behind in volume {volume}"
                ))
            }));
        }
        for (mount, change) in data.changes(project, service) {
            if exists && change == Change::Kept {
                warnings.extend(
                    hidden_parts(context, data, observed, service, mount)
                        .await
                        .into_iter()
                        .map(located),
                );
            }
            let target = &mount.target;
            let new = service
                .volumes
                .iter()
                .find(|new| new.target == *target)
                .and_then(|new| new.source.as_deref().map(Path::new));
            if let Some(good) = data
                .good_path(mount)
                .filter(|good| !up.rollback && new != Some(good))
                && inspect(context, "", good)
                    .await
                    .is_some_and(|state| state.kind.has_content())
            {
                warnings.push(located(format!(
                    "what the last good release had at {target} is left behind in {}",
                    good.display()
                )));
            }
            let is_other_checkout = new.is_some_and(|new| {
                project.relative_binds.contains(new)
                    && mount.place() != DataSource::Path(new.to_owned())
            });
            let is_on_other_host = context.location() == Location::Host
                && new.is_some_and(|new| project.relative_binds.contains(new))
                && data
                    .origin
                    .as_ref()
                    .is_some_and(|node| !node.is_empty() && mount.nodes.contains(node));
            let refusal = match (&change, &mount.source) {
                _ if mount.is_stranded => Some(
                    "which is not in this host's cluster: restore it here with `orc volume import`"
                        .to_owned(),
                ),
                (Change::Kept, _) if is_scoped && is_other_checkout => Some("which a kubeconfig cannot mount from this checkout: deploy through the daemon's socket".to_owned()),
(Change::Kept, DataSource::Path(_)) if is_on_other_host => Some("where the project last ran without the cluster: run the command there".to_owned()),
                (Change::Kept, DataSource::Path(path)) => {
                    // An unchanged service must not wait for another node.
                    let node = mount.nodes.first().filter(|node| !exists || node.is_empty());
                    if let Some(node) = node.filter(|_| new == Some(path))
                        && let Some(old) = inspect(context, node, path).await
                    {
                        warnings.extend(paths::loss(data, mount, &old).map(located));
                    }
                    continue;
                }
                (Change::Kept, DataSource::Volume(_))
                    if mount.nodes.is_empty() && mount.project_path.is_none() && !exists =>
                {
                    warnings.push(located(format!(
                        "{mount} no longer exists, so {target} starts empty"
                    )));
                    continue;
                }
                (Change::Kept, _) => continue,
(Change::Moved(other), _) => {
    warnings.push(located(format!("{mount} is no longer mounted at {target}, so the service has to find that data through {other}")));
    continue;
}
                (Change::ReplacedByCopy(path), _)
                    if !up.rollback && is_out_of_sight(context, mount).await? =>
                {
                    Some(format!(
                        "and {path} may be an outdated copy: keep {} as a writable mount",
                        mount.project_path.as_deref().unwrap_or_default()
                    ))
                }
                _ => None,
            };
            let mount = &after_rename(context, mount).await;
            if !has_data(context, mount).await {
                continue;
            }
            match refusal.filter(|_| !up.allow_empty_volumes) {
                Some(reason) => errors.push(Error::conflict(located(format!(
                    "the data of {target} is in {mount}, {reason}, {OVERRIDE_HINT}"
                )))),
                None => warnings.push(located(format!(
                    "the data of {target} is left behind in {mount}"
                ))),
            }
        }
    }
    Error::all(errors)?;
    Ok(warnings)
}

/// Warnings about the volumes of an earlier revision that have been removed since the service last mounted them.
async fn removed_volumes(
    context: &ProjectContext<'_>,
    data: &Inventory,
    service: &Service,
) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    for mount in service
        .volumes
        .iter()
        .filter(|mount| mount.kind == "volume" && !mount.read_only)
    {
        let Some(volume) = mount
            .source
            .as_ref()
            .and_then(|key| context.project.volumes.get(key))
        else {
            continue;
        };
        let name = &volume.name;
        let is_known = |known: &DataMount| matches!(&known.source, DataSource::Volume(other) | DataSource::SharedVolume(other) if other == name);
        let may_exist = volume.external
            || !volume.driver_opts.is_empty()
            || name.contains("{{")
            || data.mounts.iter().any(is_known)
            || context.world.host.inspect_volume(name).await.is_ok()
            || context.location() == Location::Cluster
                && cluster_volumes(context)
                    .await?
                    .iter()
                    .any(|copy| copy.name == *name);
        if !may_exist {
            warnings.push(format!(
                "volume {name} no longer exists, so {} starts empty",
                mount.target
            ));
        }
    }
    Ok(warnings)
}

/// Warnings about the new mounts of a service, or of its image, that cover a part of `mount`.
async fn hidden_parts(
    context: &ProjectContext<'_>,
    data: &Inventory,
    observed: &Observed,
    service: &Service,
    mount: &DataMount,
) -> Vec<String> {
    let written = service.volumes.iter().filter(|new| {
        !new.read_only
            && matches!(&*new.kind, "bind" | "volume")
            && new
                .source
                .as_ref()
                .is_none_or(|source| is_data_path(source.as_ref()))
    });
    let of_image = observed
        .image_of(context.project, service)
        .into_iter()
        .flat_map(|image| &image.config.volumes);
    let of_image =
        of_image.filter(|target| service.volumes.iter().all(|new| new.target != **target));
    let mut warnings = Vec::new();
    for target in written.map(|new| &new.target).chain(of_image) {
        let is_known = |known: &DataMount| {
            known.service == service.name && Path::new(&known.target) == Path::new(target)
        };
        let (Ok(rest), false) = (
            Path::new(target).strip_prefix(&mount.target),
            data.mounts.iter().any(is_known),
        ) else {
            continue;
        };
        let mut part = mount.clone();
        if let DataSource::Path(path) = mount.place() {
            part.source = DataSource::Path(path.join(rest));
        }
        if has_data(context, &part).await {
            warnings.push(format!("the new mount at {target} hides what the service had there, which is left behind in {part}"));
        }
    }
    warnings
}

/// The inventory lacks what was deployed with a kubeconfig, so after `down` only the volumes tell what it wrote.
async fn unrecorded_volumes(context: &ProjectContext<'_>, data: &Inventory) -> Result<Vec<String>> {
    let mut copies = cluster_volumes(context).await?;
    copies.retain(|copy| {
        let source = DataSource::Volume(copy.name.clone());
        let mut declared = context.project.volumes.values();
        copy.state == VolumeState::Bound
            && data.mounts.iter().all(|mount| {
                mount.source != source || context.project.service(&mount.service).is_none()
            })
            && !declared.any(|volume| match volume.name.split_once("{{") {
                Some((prefix, _)) => copy.name.starts_with(prefix),
                None => copy.name == volume.name,
            })
    });
    let warnings = copies.iter().map(|copy| {
        format!(
            "data is left behind in volume {} on node {}, which the file does not name",
            copy.name, copy.node
        )
    });
    Ok(warnings.collect())
}

async fn cluster_volumes(context: &ProjectContext<'_>) -> Result<Vec<ClusterVolume>> {
    let membership = context.world.membership.clone();
    membership.volume_copies().await
}

/// Fails if a project on the host would get an empty volume under a name that the cluster has on another node, as
/// after renaming the project.
pub(crate) async fn check_new_volumes(
    context: &ProjectContext<'_>,
    up: &Up,
    observed: &Observed,
) -> Result<()> {
    let (project, scope) = (context.project, up.scope(context.project)?);
    let mounts = scope
        .iter()
        .filter_map(|name| project.service(name))
        .flat_map(|service| &service.volumes);
    let names = mounts.filter_map(|mount| Some(&project.volumes.get(mount.source.as_ref()?)?.name));
    let new = BTreeSet::from_iter(names.filter(|name| !observed.volumes.contains_key(*name)));
    if new.is_empty() || up.allow_empty_volumes {
        return Ok(());
    }
    let Some(local) = context
        .world
        .local_node()
        .await?
        .filter(|node| node.is_manager)
    else {
        return Ok(());
    };
    // A handover fetches them.
    if matches!(
        location::find(context.world, &project.name).await?,
        Deployment::Both | Deployment::Only(Location::Cluster)
    ) {
        return Ok(());
    }
    let mut copies = optional(cluster_volumes(context))
        .await
        .unwrap_or_else(|error| {
            for name in &new {
                context.warn(&format!(
                    "volume {name} starts empty, although another node may have it: {error}"
                ));
            }
            Vec::new()
        });
    copies.retain(|copy| {
        new.contains(&&copy.name)
            && copy.state == VolumeState::Bound
            && copy.node != local.name
            && !copy.has_storage_class()
    });
    Error::all(copies.iter().map(|copy| {
        Error::conflict(format!(
            "volume {0} is on node {1}: add `--cluster`, run `orc volume move {0} {2}`, {OVERRIDE_HINT}",
            copy.name, copy.node, local.name
        ))
    }))
}

/// Whether the data of a project path is somewhere else than in the user's checkout.
async fn is_out_of_sight(context: &ProjectContext<'_>, mount: &DataMount) -> Result<bool> {
    let is_in_project = mount
        .project_path
        .as_ref()
        .is_some_and(|path| !path.starts_with(".."));
    Ok(match mount.source {
        DataSource::Path(_) => {
            is_in_project && !shares_directory(context.world, context.project).await?
        }
        _ => true,
    })
}

/// A path of the project that is gone may have moved with the project's directory.
async fn after_rename(context: &ProjectContext<'_>, mount: &DataMount) -> DataMount {
    let mut mount = mount.clone();
    if let (DataSource::Path(_), Some(path)) = (&mount.source, mount.path_in(context.project))
        && !has_data(context, &mount).await
    {
        mount.source = DataSource::Path(path);
    }
    mount
}

/// True in case of doubt.
async fn has_data(context: &ProjectContext<'_>, mount: &DataMount) -> bool {
    let DataSource::Path(path) = &mount.source else {
        // A kubeconfig does not show the volumes of other projects.
        return mount.is_stranded
            || context.world.is_scoped()
            || !mount.nodes.is_empty()
            || matches!(mount.source, DataSource::SharedVolume(_));
    };
    for node in &mount.nodes {
        if inspect(context, node, path)
            .await
            .is_none_or(|state| state.kind.has_content())
        {
            return true;
        }
    }
    false
}

/// Fails if a volume would be created empty beside its standby copy.
async fn check_standbys(context: &ProjectContext<'_>) -> Result<()> {
    let Some(snapshots) = &context.world.snapshots else {
        return Ok(());
    };
    for name in stranded(&**snapshots, &*context.world.membership, context.project)
        .await?
        .keys()
    {
        if context.world.host.inspect_volume(name).await.is_err() {
            return Err(Error::conflict(format!(
                "volume {name} would start empty, but this node has a standby copy of it: run `orc up --failover`, remove the copy with `orc volume rm --standby {name}`, {OVERRIDE_HINT}"
            )));
        }
    }
    Ok(())
}
