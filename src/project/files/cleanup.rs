//! Returns written paths to the host, and removes the images and volumes that a project no longer needs.

use std::collections::BTreeSet;

use orc_base::{Context, Kind, Result};
use orc_compose::model::Project;
use orc_compose::state::labels;
use orc_host::project_files::{FILE_VOLUME, images_of};
use orc_host::swarm::Service;
use orc_host::swarm::volumes::{VolumeState, local_volume};
use orc_ui::out;

use crate::execute::Work;
use crate::files::server::{Options, Server};
use crate::files::transfer::move_volume;
use crate::files::{grants, names};
use crate::location::Location;
use crate::revisions;

/// Moves written paths from the other nodes to this manager, after the project's tasks have ended.
pub(super) async fn move_here(server: &Server, project: &Project) -> Result<()> {
    for name in server
        .volume_names()
        .into_iter()
        .filter(|name| names::is_of(project, name))
    {
        let best = server.copies.iter().find(|copy| copy.name == name);
        if best.is_some_and(|copy| {
            copy.state <= VolumeState::Available && copy.node != server.own_name
        }) {
            let moved = move_volume(&*server.membership, name, &server.own_name).await;
            moved.context(|| format!("move volume {name} to this host"))?;
        }
        release(server, "", name).await?;
    }
    Ok(())
}

async fn release(server: &Server, node: &str, name: &str) -> Result<()> {
    if let Some(old) = server
        .membership
        .project_files(node)
        .await?
        .release_volume(name)
        .await?
    {
        out::note(&format!(
            "Copied volume {name} back to its directory, whose earlier content is now in {}",
            old.display()
        ));
    }
    Ok(())
}

/// Runs after `up` and `down`, under the project's lock. They have succeeded, so a failure is only a warning.
pub async fn collect(work: &Work<'_>) {
    let (session, cluster) = (work.session, work.target.location() == Location::Cluster);
    if session.is_scoped()
        || !cluster
            && work.project.relative_binds.is_empty()
            && !work.project.files.is_empty()
            && !grants::exist(work.project)
    {
        return;
    }
    let report = |done: Result<()>, what: &str| match done {
        Err(error) if error.kind() != Kind::Unsupported => {
            out::warning(&format!("{what}: {error}"));
        }
        _ => {}
    };
    report(
        remove_unused(work, cluster).await,
        "unused project files were not removed",
    );
    if cluster {
        let synced = async { session.membership().await?.sync_images().await };
        report(synced.await, "an image is on only one node so far");
    }
}

async fn remove_unused(work: &Work<'_>, cluster: bool) -> Result<()> {
    let (session, project) = (work.session, work.project);
    let server = Server::observe(
        session,
        project,
        Options {
            cluster,
            ..Options::default()
        },
    )
    .await?;
    // Other projects may run this one's builds.
    let services = if cluster {
        server.membership.services().await?.list_services().await?
    } else {
        Vec::new()
    };
    let containers = || {
        services
            .iter()
            .flat_map(Service::versions)
            .map(|task| &task.container)
    };
    let mounted = BTreeSet::from_iter(
        containers()
            .flat_map(|one| &one.mounts)
            .filter_map(local_volume),
    );
    // Another node's record of a directory stays, to say where the data is.
    let versions = server.copies.iter().filter(|copy| {
        copy.name.contains(FILE_VOLUME)
            && copy.node_status != "down"
            && copy.node_status != "removed"
    });
    let own = server
        .own_volumes
        .iter()
        .filter(|own| own.name.contains(FILE_VOLUME) || !own.owns_data());
    let volumes = versions
        .map(|copy| (server.key(&copy.node), &copy.name))
        .chain(own.map(|own| (String::new(), &own.name)));
    for (node, name) in BTreeSet::from_iter(volumes) {
        if names::is_of(project, name) && !mounted.contains(name.as_str()) {
            release(&server, &node, name).await?;
        }
    }
    let history = revisions::read(work).await?;
    let ran = history
        .revisions
        .iter()
        .flat_map(|revision| revision.services.values());
    let needed = BTreeSet::from_iter(
        containers()
            .flat_map(images_of)
            .chain(ran.map(|ran| ran.image_id.as_str())),
    );
    let (host, prefix) = (session.host().await?, names::image_prefix(project));
    for image in host.list_images().await? {
        let is_old_build = cluster
            && image.tags.is_empty()
            && image.digests.is_empty()
            && image.config.labels.get(labels::PROJECT) == Some(&project.name);
        let files = image.tags.iter().filter(|tag| tag.starts_with(&prefix));
        for name in files
            .chain(is_old_build.then_some(&image.id))
            .filter(|name| !needed.contains(name.as_str()))
        {
            match host.remove_image(name, false).await {
                // A container still uses it.
                Err(error) if matches!(error.kind(), Kind::Conflict | Kind::NotFound) => {}
                removed => drop(removed?),
            }
        }
    }
    Ok(())
}
