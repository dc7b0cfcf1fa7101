//! Implements `commit` and `diff`.

use std::collections::BTreeSet;
use std::sync::Arc;

use orc_base::{Context, Kind, Result};
use orc_dockerfile::syntax::apply::apply_changes;
use orc_host::container::Mount;
use orc_host::container::archive::{CommitSpec, PathChange};
use orc_host::image::ImageConfig;
use orc_image::archive::commit::CommitOptions;
use orc_image::pack::changes;
use orc_image::pack::mount_stubs::MountStubs;
use orc_image::store::snapshot::Snapshot;
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

use crate::config::effective::command_line;
use crate::config::etc_files::FILES;
use crate::container::handle::ContainerHandle;
use crate::container::lifecycle::Phase;
use crate::container::stop;
use crate::core::{Core, blocking};
use crate::image::images;
use crate::state::records::ContainerRecord;

/// Mount points of the kernel file systems, present in every container.
const KERNEL_MOUNTS: [&str; 3] = ["/dev", "/proc", "/sys"];

/// Lists the paths in which a container differs from its image.
pub(crate) async fn changes(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
) -> Result<Vec<PathChange>> {
    let (core, record) = (core.clone(), container.record());
    blocking(move || {
        let snapshot = snapshot(&core, &record)?;
        changes::changes(&snapshot.upper, &mount_stubs(&snapshot)?)
            .context(|| format!("compare container {} with its image", record.name))
    })
    .await
}

/// Creates an image from a container and returns its ID. A running container is paused meanwhile if
/// `spec.pause` is set; a stopped one cannot be started meanwhile.
pub(crate) async fn commit(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    spec: &CommitSpec,
) -> Result<String> {
    let record = container.record();
    let image = core.images.find(&record.image_id)?;
    let reference = spec.reference.as_deref().filter(|name| !name.is_empty());
    let reference = reference.map(Reference::parse).transpose()?;
    let mut config = merge(spec.config.clone(), to_image_config(&record, &image.config));
    apply_changes(&mut config, &spec.changes)?;
    let options = CommitOptions {
        reference,
        author: spec.author.clone(),
        message: spec.message.clone(),
        created_by: record.effective.args.join(" "),
        config,
    };
    let freeze = spec.pause && matches!(container.phase(), Phase::Running { paused: false, .. });
    let frozen = freeze && ignore_conflict(stop::pause(core, container).await)?;
    let result = commit_snapshot(core, container, &record, options).await;
    if frozen {
        ignore_conflict(stop::unpause(core, container).await)?;
    }
    let (id, name) = result?;
    images::emit(core, "create", &id, &id);
    if !name.is_empty() {
        images::emit(core, "tag", &id, &name);
    }
    let attributes = [
        ("comment", spec.message.clone()),
        ("imageID", id.clone()),
        ("imageRef", name),
    ];
    core.emit(container, "commit", &attributes);
    Ok(id)
}

/// Returns whether a pause or unpause took place. The container may exit, or be paused by another client, at
/// any moment.
fn ignore_conflict(result: Result<()>) -> Result<bool> {
    match result {
        Err(error) if error.kind() == Kind::Conflict => Ok(false),
        other => other.map(|()| true),
    }
}

/// Fills what the client's config leaves empty from the container's, by Docker's rules.
fn merge(mut config: ImageConfig, container: ImageConfig) -> ImageConfig {
    let name = |entry: &String| entry.split('=').next().map(str::to_owned);
    let client_names: BTreeSet<_> = config.env.iter().map(name).collect();
    let env = container.env.into_iter();
    config
        .env
        .extend(env.filter(|entry| !client_names.contains(&name(entry))));
    let is_unset = |args: &Option<Vec<String>>| args.as_ref().is_none_or(Vec::is_empty);
    if is_unset(&config.entrypoint) && is_unset(&config.command) {
        config.command = container.command;
    }
    let or_default = |own: String, other| if own.is_empty() { other } else { own };
    let union = |own: Vec<String>, other: Vec<String>| -> Vec<String> {
        own.into_iter()
            .chain(other)
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect()
    };
    ImageConfig {
        entrypoint: config.entrypoint.or(container.entrypoint),
        user: or_default(config.user, container.user),
        working_dir: or_default(config.working_dir, container.working_dir),
        exposed_ports: union(config.exposed_ports, container.exposed_ports),
        volumes: union(config.volumes, container.volumes),
        labels: container.labels.into_iter().chain(config.labels).collect(),
        stop_signal: config.stop_signal.or(container.stop_signal),
        healthcheck: match (config.healthcheck, container.healthcheck) {
            (Some(own), Some(other)) => Some(own.over(&other)),
            (own, other) => own.or(other),
        },
        shell: config.shell.or(container.shell),
        ..config
    }
}

async fn commit_snapshot(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    record: &Arc<ContainerRecord>,
    options: CommitOptions,
) -> Result<(String, String)> {
    let guard = container.op_lock.lock().await;
    // A running container is not locked: unless it is paused, the commit captures whatever is on disk.
    let _guard = match container.phase().is_running() {
        true => None,
        false => {
            container.wait_for_teardown().await;
            Some(guard)
        }
    };
    let (inner, owned_record) = (core.clone(), record.clone());
    let leftovers = blocking(move || mount_stubs(&snapshot(&inner, &owned_record)?)).await?;
    let parent = Digest::parse(&record.image_id)?;
    let image = core
        .images
        .commit(&record.id, &parent, leftovers, options)
        .await
        .context(|| format!("commit container {}", record.name))?;
    let name = image.references.first().map(Reference::familiar);
    Ok((image.id.to_string(), name.unwrap_or_default()))
}

fn snapshot(core: &Core, record: &ContainerRecord) -> Result<Snapshot> {
    let image = Digest::parse(&record.image_id)?;
    core.images.snapshot(&record.id, &image)
}

/// The mount points that each start creates if the image lacks them.
fn mount_stubs(snapshot: &Snapshot) -> Result<MountStubs> {
    let lower_root = crate::image::layers::open(&snapshot.lowers)?;
    let files = FILES.iter().map(|(_, target)| *target);
    Ok(MountStubs::new(
        lower_root,
        KERNEL_MOUNTS.into_iter().chain(files),
    ))
}

/// Converts a container's effective configuration into an image config.
fn to_image_config(record: &ContainerRecord, image: &ImageConfig) -> ImageConfig {
    let (spec, effective) = (&record.spec, &record.effective);
    let (entrypoint, command) = command_line(spec, image);
    let args = |args: &[String]| (!args.is_empty()).then(|| args.to_vec());
    let is_explicit = |dir: &String| !(dir == "/" && image.working_dir.is_empty());
    let mut volumes: Vec<String> = effective.volumes.iter().cloned().collect();
    volumes.extend(spec.mounts.iter().filter_map(|mount| match mount {
        Mount::Volume { name, target, .. } if name.is_empty() => Some(target.clone()),
        _ => None,
    }));
    volumes.sort();
    volumes.dedup();
    ImageConfig {
        env: effective.env.clone(),
        entrypoint: args(entrypoint),
        command: args(command),
        user: effective.user.clone(),
        working_dir: Some(effective.working_dir.clone())
            .filter(is_explicit)
            .unwrap_or_default(),
        exposed_ports: effective
            .exposed_ports
            .iter()
            .map(ToString::to_string)
            .collect(),
        volumes,
        labels: effective.labels.clone(),
        stop_signal: spec.stop_signal.clone().or(image.stop_signal.clone()),
        healthcheck: match (&effective.healthcheck, &spec.healthcheck) {
            (Some(check), _) | (None, Some(check)) => Some(check.clone()),
            (None, None) => image.healthcheck.clone(),
        },
        shell: image.shell.clone(),
        // `ONBUILD` triggers apply only to the direct child of an image, so they are not inherited.
        on_build: Vec::new(),
    }
}
