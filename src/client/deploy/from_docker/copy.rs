//! Copies volumes from Docker, and discards the copies of a takeover that has failed.

use futures_util::TryStreamExt;
use orc_base::failpoint::failpoint;
use orc_base::{Context, Error, Kind, Result};
use orc_compose::job::request::{Change, DockerStep};
use orc_compose::plan::Up;
use orc_compose::record::Location;
use orc_compose::record::data::OVERRIDE_HINT;
use orc_compose::record::journal::{DockerUndo as Undo, Stage};
use orc_docker_api::dockerd::{Dockerd, Source};
use orc_host::container::ContainerFilter;
use orc_host::stream::{Bytes, Stream};
use orc_host::volume::VolumeSpec;
use orc_host::volume::aside::Aside;
use orc_host::volume::snapshot::{self, Destination};
use orc_terminal::out;

use crate::context::ProjectContext;
use crate::from_docker::moves::{Moves, NewVolume};
use crate::from_docker::survey::Survey;

/// True in case of doubt.
async fn has_content(context: &ProjectContext<'_>, path: &str) -> bool {
    context
        .inspect_path("", path.as_ref())
        .await
        .is_none_or(|state| state.kind.has_content())
}

/// Fails if a copy would replace data, or if a service would miss its own. Drops the volumes that orc keeps as they are.
pub(super) async fn check(context: &ProjectContext<'_>, up: &Up, moves: &mut Moves) -> Result<()> {
    let mut problems = Vec::new();
    let containers = context
        .host
        .list_containers(&ContainerFilter::everything())
        .await?;
    for existing in context.host.list_volumes().await? {
        let name = &existing.name;
        let Some(new) = moves.volumes.get(name) else {
            continue;
        };
        let user = containers.iter().find(|found| {
            found
                .mounts
                .iter()
                .any(|mount| mount.name.as_ref() == Some(name))
        });
        let is_external = context
            .project
            .volumes
            .values()
            .any(|volume| volume.external && volume.name == *name);
        if new.source.is_none() && existing.options == new.spec.options {
            moves.volumes.remove(name);
        } else if let Some(user) = user.filter(|_| is_external) {
            moves.warnings.push(format!(
                "external volume {name} is not copied, because container {} already uses it in orc",
                user.name
            ));
            moves.volumes.remove(name);
        } else if user.is_some()
            || new.source.is_none()
            || !existing.owns_data()
            || has_content(context, &existing.mountpoint).await
        {
            problems.push(format!("volume {name} already exists in orc: leave out `--from-docker` to use it, or delete it with `orc volume rm {name}`"));
        }
    }
    let node = orc_compose::state::target::local_node(&*context.connection.membership().await?)
        .await?
        .unwrap_or_default();
    if node.is_manager {
        for copy in context.cluster_volumes().await? {
            if copy.node != node.name
                && moves
                    .volumes
                    .get(&copy.name)
                    .is_some_and(|new| new.source.is_some())
            {
                problems.push(format!("volume {} already exists on node {}: leave out `--from-docker` to use it, or delete it there", copy.name, copy.node));
            }
        }
    }
    for volume in context.project.volumes.values() {
        if volume.storage.is_some()
            && context.location == Location::Cluster
            && moves.volumes.contains_key(&volume.name)
        {
            problems.push(format!(
                "volume {} would be empty in its storage class: move it as a local volume",
                volume.name
            ));
        }
    }
    for text in &moves.losses {
        if up.allow_empty_volumes {
            moves.warnings.push(text.clone());
        } else {
            problems.push(format!(
                "{text}: use the directory, files and variables that Docker has, {OVERRIDE_HINT}"
            ));
        }
    }
    for (old, new) in &moves.paths {
        let text = format!("the data in {old} on Docker's host is not copied");
        if up.allow_empty_volumes || has_content(context, new).await {
            moves
                .warnings
                .push(format!("{text}: services get {new} as it is on orc's host"));
        } else {
            problems.push(format!(
                "{text}: copy it to {new} on orc's host, {OVERRIDE_HINT}"
            ));
        }
    }
    Error::all(problems.into_iter().map(Error::conflict))
}

/// Prints the steps of a takeover, and those of its release.
pub(super) async fn preview(
    context: &ProjectContext<'_>,
    survey: &Survey,
    moves: &Moves,
    up: &Up,
) -> Result<()> {
    for name in survey.images.keys() {
        out::line(&format!("copy image {name} from Docker"));
    }
    for container in &survey.containers {
        out::line(&format!(
            "stop Docker's container {} and disable its restarts",
            container.name
        ));
    }
    for (name, new) in &moves.volumes {
        if new.source.is_some() {
            out::line(&format!("copy volume {name} from Docker"));
        }
    }
    for network in &survey.networks {
        out::line(&format!("remove Docker's network {}", network.name));
    }
    let volumes = moves
        .volumes
        .iter()
        .map(|(name, new)| (name.clone(), new.spec.labels.clone()));
    let step = DockerStep::Preview {
        up: up.clone(),
        images: survey.images.keys().cloned().collect(),
        volumes: volumes.collect(),
    };
    context.submit(Change::FromDocker(step)).await.map(drop)
}

/// Creates or replaces a volume atomically. Without `tar` it is empty.
async fn install(
    context: &ProjectContext<'_>,
    name: &str,
    new: &NewVolume,
    tar: Option<Stream<Bytes>>,
    keep_as: Option<String>,
) -> Result<()> {
    let snapshots = context.connection.snapshots().await?;
    let mut lease = context
        .connection
        .volume_data()
        .await?
        .create_replica()
        .await?;
    let replica = lease
        .try_next()
        .await?
        .ok_or_else(|| Error::unavailable("the daemon closed the connection"))?;
    if let Some(tar) = tar {
        snapshots.fill_replica(&replica, tar).await?;
    }
    let destination = Destination {
        source: snapshot::Source::volume(name),
        is_file: false,
        spec: new.spec.clone(),
        anonymous: new.anonymous,
        replace: true,
        keep_as,
        preserved: Vec::new(),
        secret_files: Vec::new(),
    };
    snapshots.install_replica(&replica, &destination).await
}

/// Creates the volumes without their data, so that the release can be planned while Docker still serves.
pub(super) async fn create_volumes(context: &ProjectContext<'_>, moves: &Moves) -> Result<()> {
    for (name, new) in &moves.volumes {
        let created = match new.source {
            Some(_) => install(context, name, new, None, None).await,
            None => context.host.create_volume(&new.spec).await.map(drop),
        };
        created.context(|| format!("create volume {name}"))?;
    }
    let named = moves
        .volumes
        .iter()
        .filter(|(_, new)| new.source.is_some() && !new.anonymous);
    let step = DockerStep::AdoptVolumes {
        anonymous: moves.replicas.clone(),
        named: named.map(|(name, _)| name.clone()).collect(),
    };
    context.submit(Change::FromDocker(step)).await.map(drop)
}

/// The name of the temporary object through which Docker's data is read: a volume in orc, or a container in Docker.
fn reader(context: &ProjectContext<'_>) -> String {
    format!("orc-from-docker.{}", context.project.name)
}

async fn remove_reader(context: &ProjectContext<'_>, docker: &Dockerd) -> Result<()> {
    docker.remove_reader(&reader(context)).await?;
    ignore_missing(context.host.remove_volume(&reader(context), false).await)
}

pub(super) async fn fill_volumes(
    context: &ProjectContext<'_>,
    docker: &Dockerd,
    survey: &Survey,
    moves: &Moves,
) -> Result<()> {
    for (name, new) in &moves.volumes {
        let Some(source) = &new.source else {
            continue;
        };
        let directory = match source {
            _ if !survey.is_readable || survey.info.maps_users => None,
            Source::Path(path) => Some(path),
            Source::Volume(name) => survey
                .volume(name)
                .filter(|found| found.owns_data())
                .map(|found| &found.mountpoint),
        };
        let copy = async {
            remove_reader(context, docker).await?;
            let tar = if let Some(directory) = directory {
                out::note(&format!("Copying volume {name}"));
                let options = [("type", "none"), ("o", "bind,ro"), ("device", directory)];
                let spec = VolumeSpec {
                    name: reader(context),
                    options: options
                        .map(|(key, value)| (key.to_owned(), value.to_owned()))
                        .into(),
                    ..VolumeSpec::default()
                };
                context.host.create_volume(&spec).await?;
                context
                    .connection
                    .volume_data()
                    .await?
                    .export_volume(&spec.name)
                    .await?
            } else {
                out::note(&format!(
                    "Copying volume {name} through Docker's API, which omits ACLs and extended attributes"
                ));
                docker.archive(source, &reader(context)).await?
            };
            failpoint("from-docker", "reading");
            install(context, name, new, Some(tar), None).await
        };
        copy.await
            .context(|| format!("copy volume {name} from Docker"))?;
    }
    remove_reader(context, docker).await
}

/// Removes the copies, which are about to be outdated. Those that services may have written to are only renamed.
pub(super) async fn discard(
    context: &ProjectContext<'_>,
    docker: &Dockerd,
    undo: &Undo,
) -> Result<()> {
    for name in &undo.volumes {
        let removal = async {
            let volume = context.host.inspect_volume(name).await?;
            if undo.stage >= Stage::Starting
                && volume.owns_data()
                && has_content(context, &volume.mountpoint).await
            {
                let kept = Aside::Replaced.name(name, context.connection.now());
                install(
                    context,
                    name,
                    &NewVolume::default(),
                    None,
                    Some(kept.clone()),
                )
                .await?;
                out::note(&format!(
                    "What services wrote in orc is kept in volume {kept}"
                ));
            }
            if undo.cluster && volume.owns_data() {
                let cluster = context.connection.membership().await?.volumes().await?;
                ignore_missing(cluster.remove_cluster_volume(name, false).await.map(drop))?;
            }
            context.host.remove_volume(name, false).await
        };
        ignore_missing(removal.await).context(|| format!("remove the copy of volume {name}"))?;
    }
    remove_reader(context, docker).await
}

fn ignore_missing(result: Result<()>) -> Result<()> {
    match result {
        Err(error) if error.kind() == Kind::NotFound => Ok(()),
        result => result,
    }
}
