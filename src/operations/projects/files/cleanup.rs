//! Moves the data of writable bind mounts back to the host, and removes the images and volumes that a project
//! no longer needs.

use std::collections::BTreeSet;

use orc_base::{Context, Kind, Result};
use orc_compose::job::notice::{Notice, Report};
use orc_compose::record::Revision;
use orc_host::swarm::Service;
use orc_host::swarm::volumes::{VolumeState, local_volume};
use orc_host::volume::project_files::{AttachRequest, FILE_VOLUME, FILES_IMAGE, required_images};

use crate::context::ProjectContext;
use crate::files::server::{Options, ServerState};
use crate::files::transfer::move_volume;
use crate::files::{mounts, names, secrets};
use crate::record;
use crate::release::old_builds;

/// Moves the volumes of writable bind mounts from other nodes to this manager. The project's tasks must have
/// exited.
pub(super) async fn move_to_local_node(
    context: &ProjectContext<'_>,
    server: &ServerState,
) -> Result<()> {
    let project = context.project;
    let mut files = mounts::writable_roots(project, BTreeSet::new());
    files.retain(|path| project.paths.is_file(path));
    context.world.job.check_inputs()?;
    for name in server
        .volume_names()
        .into_iter()
        .filter(|name| names::is_project_volume(project, name))
    {
        let best = server.cluster_volumes.iter().find(|copy| copy.name == name);
        if best.is_some_and(|copy| {
            copy.state <= VolumeState::Available && copy.node != server.local_node
        }) {
            let moved = move_volume(context.world, name, &server.local_node).await;
            moved.context(|| format!("move volume {name} to this host"))?;
        }
        if !name.contains(FILE_VOLUME) {
            release(context, server, "", name).await?;
        } else if let Some(path) = files
            .iter()
            .find(|path| server.is_local && names::is_version_of(project, path, name))
        {
            let request = AttachRequest {
                path: Some(path.clone()),
                copy_back: true,
                ..AttachRequest::default()
            };
            let copied = server
                .membership
                .project_files("")
                .await?
                .attach_volume(name, &request)
                .await;
            copied.context(|| format!("copy volume {name} to {}", path.display()))?;
        }
    }
    Ok(())
}

async fn release(
    context: &ProjectContext<'_>,
    server: &ServerState,
    node: &str,
    name: &str,
) -> Result<()> {
    if let Some(old) = server
        .membership
        .project_files(node)
        .await?
        .release_volume(name)
        .await?
    {
        context.notice(Notice::CopiedBack {
            volume: name.to_owned(),
            earlier: old,
        });
    }
    Ok(())
}

/// Runs after a successful `up` or `down`, under the project's lock. A failure is therefore only a warning.
/// The copies of files that a rollback needs are kept, unless the project's data `is_deleted`.
pub(crate) async fn collect_on_host(context: &ProjectContext<'_>, is_deleted: bool) {
    let project = context.project;
    if !project.relative_binds.is_empty() || project.files.is_empty() || secrets::has_files(project)
    {
        collect_files(context, false, is_deleted).await;
    }
}

/// Like [`collect_on_host`]. It also gives each local image a second copy.
pub(crate) async fn collect_on_cluster(context: &ProjectContext<'_>, is_deleted: bool) {
    if context.world.is_scoped() {
        return;
    }
    collect_files(context, true, is_deleted).await;
    let only = (!is_deleted).then_some(context.project.name.as_str());
    if let Err(error) = context.world.membership.sync_images(only).await {
        context.warn(&format!("an image is on only one node so far: {error}"));
    }
}

async fn collect_files(context: &ProjectContext<'_>, cluster: bool, is_deleted: bool) {
    if let Err(error) = remove_unused(context, cluster, is_deleted).await {
        context.warn(&format!("unused project files were not removed: {error}"));
    }
}

async fn remove_unused(
    context: &ProjectContext<'_>,
    cluster: bool,
    is_deleted: bool,
) -> Result<()> {
    let (world, project) = (context.world, context.project);
    let server = ServerState::observe(
        world,
        project,
        Options {
            cluster,
            ..Options::default()
        },
    )
    .await?;
    let containers = || {
        server
            .services
            .iter()
            .flat_map(Service::current_and_previous_specs)
            .map(|task| &task.container)
    };
    let mounted = BTreeSet::from_iter(
        containers()
            .flat_map(|container| &container.mounts)
            .filter_map(local_volume),
    );
    // A directory's volume on another node is kept, because it records where the data is.
    let versions = server.cluster_volumes.iter().filter(|copy| {
        copy.name.contains(FILE_VOLUME)
            && copy.node_status != "down"
            && copy.node_status != "removed"
    });
    let local = server
        .local_volumes
        .iter()
        .filter(|local| local.name.contains(FILE_VOLUME) || !local.owns_data());
    let volumes = versions
        .map(|copy| (server.node_key(&copy.node), &copy.name))
        .chain(local.map(|local| (String::new(), &local.name)));
    let record = record::read(context).await?;
    let retained = record.references().volumes;
    for (node, name) in BTreeSet::from_iter(volumes) {
        if names::is_project_volume(project, name)
            && !mounted.contains(name.as_str())
            && (is_deleted || !retained.contains(name))
        {
            release(context, &server, &node, name).await?;
        }
    }
    let recorded = record.revisions.iter().flat_map(Revision::images);
    let needed = BTreeSet::from_iter(
        containers()
            .flat_map(required_images)
            .chain(recorded.filter(|name| !is_deleted || !name.starts_with(FILES_IMAGE))),
    );
    let (host, prefix) = (world.host.clone(), names::image_prefix(project));
    let mut unused = Vec::new();
    for image in host.list_images().await? {
        let is_old_build = cluster && old_builds::is_unnamed_build(&image, &project.name);
        let files = image.tags.iter().filter(|tag| tag.starts_with(&prefix));
        let names = files.chain(is_old_build.then_some(&image.id));
        unused.extend(
            names
                .filter(|name| !needed.contains(name.as_str()))
                .cloned(),
        );
    }
    if cluster && !unused.is_empty() {
        // Other projects may run images that this project built.
        let all = server.membership.services().await?.list_services().await?;
        let tasks = all.iter().flat_map(Service::current_and_previous_specs);
        let required = BTreeSet::from_iter(tasks.flat_map(|task| required_images(&task.container)));
        unused.retain(|name| !required.contains(name.as_str()));
    }
    for name in unused {
        match host.remove_image(&name, false).await {
            // A container still uses it.
            Err(error) if matches!(error.kind(), Kind::Conflict | Kind::NotFound) => {}
            removed => drop(removed?),
        }
    }
    Ok(())
}
