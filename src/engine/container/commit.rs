//! A container becomes an image, and is compared with its own.

use std::collections::BTreeSet;
use std::sync::Arc;

use orc_base::{Context, Kind, Result};
use orc_dockerfile::syntax::apply::apply_changes;
use orc_host::archive::{CommitSpec, PathChange};
use orc_host::container::Mount;
use orc_host::image::ImageConfig;
use orc_image::archive::commit::CommitOptions;
use orc_image::pack::changes;
use orc_image::pack::leftovers::Leftovers;
use orc_image::store::snapshot::Snapshot;
use orc_spec::digest::Digest;
use orc_spec::reference::Reference;

use crate::config::effective::command_line;
use crate::config::etc_files::FILES;
use crate::container::cell::Cell;
use crate::container::lifecycle::Phase;
use crate::container::stop;
use crate::core::{Core, blocking};
use crate::state::records::ContainerRecord;

/// Where the kernel's file systems are mounted in every container.
const KERNEL: [&str; 3] = ["/dev", "/proc", "/sys"];

/// How a container differs from its image.
pub(crate) async fn changes(core: &Arc<Core>, cell: &Arc<Cell>) -> Result<Vec<PathChange>> {
    let (core, record) = (core.clone(), cell.record());
    blocking(move || {
        let snapshot = snapshot(&core, &record)?;
        changes::changes(&snapshot.upper, &leftovers(&snapshot)?)
            .context(|| format!("compare container {} with its image", record.name))
    })
    .await
}

/// Makes an image of a container; its id. A running container is frozen meanwhile, if that is wanted;
/// one that does not run is not started meanwhile.
pub(crate) async fn commit(
    core: &Arc<Core>,
    cell: &Arc<Cell>,
    spec: &CommitSpec,
) -> Result<String> {
    let record = cell.record();
    let image = core.images.find(&record.image_id)?;
    let reference = spec.reference.as_deref().filter(|name| !name.is_empty());
    let reference = reference.map(Reference::parse).transpose()?;
    let mut config = merge(spec.config.clone(), config_of(&record, &image.config));
    apply_changes(&mut config, &spec.changes)?;
    let options = CommitOptions {
        reference,
        author: spec.author.clone(),
        message: spec.message.clone(),
        created_by: record.effective.args.join(" "),
        config,
    };
    let freeze = spec.pause && matches!(cell.phase(), Phase::Running { paused: false, .. });
    let frozen = freeze && unless_exited(stop::pause(core, cell).await)?;
    let made = take(core, cell, &record, options).await;
    if frozen {
        unless_exited(stop::unpause(core, cell).await)?;
    }
    let (id, name) = made?;
    let more = [
        ("comment", spec.message.clone()),
        ("imageID", id.clone()),
        ("imageRef", name),
    ];
    core.say(cell, "commit", &more);
    Ok(id)
}

/// Whether a pause or unpause took place. A container may exit, or be paused by someone else, at any moment.
fn unless_exited(result: Result<()>) -> Result<bool> {
    match result {
        Err(error) if error.kind() == Kind::Conflict => Ok(false),
        other => other.map(|()| true),
    }
}

/// Fills what the client's config leaves empty from the container's, by Docker's rules.
fn merge(mut config: ImageConfig, container: ImageConfig) -> ImageConfig {
    let name = |entry: &String| entry.split('=').next().map(str::to_owned);
    let given: BTreeSet<_> = config.env.iter().map(name).collect();
    let env = container.env.into_iter();
    config
        .env
        .extend(env.filter(|entry| !given.contains(&name(entry))));
    let is_unset = |words: &Option<Vec<String>>| words.as_ref().is_none_or(Vec::is_empty);
    if is_unset(&config.entrypoint) && is_unset(&config.command) {
        config.command = container.command;
    }
    let either = |own: String, other| if own.is_empty() { other } else { own };
    let union = |own: Vec<String>, other: Vec<String>| -> Vec<String> {
        own.into_iter()
            .chain(other)
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect()
    };
    ImageConfig {
        entrypoint: config.entrypoint.or(container.entrypoint),
        user: either(config.user, container.user),
        working_dir: either(config.working_dir, container.working_dir),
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

async fn take(
    core: &Arc<Core>,
    cell: &Arc<Cell>,
    record: &Arc<ContainerRecord>,
    options: CommitOptions,
) -> Result<(String, String)> {
    let turn = cell.turn.lock().await;
    // One that runs goes on with its life: whoever does not freeze it gets what is there.
    let _turn = match cell.phase().is_running() {
        true => None,
        false => {
            cell.until_settled().await;
            Some(turn)
        }
    };
    let (inner, known) = (core.clone(), record.clone());
    let leftovers = blocking(move || leftovers(&snapshot(&inner, &known)?)).await?;
    let parent = Digest::parse(&record.image_id)?;
    let made = core
        .images
        .commit(&record.id, &parent, leftovers, options)
        .await
        .context(|| format!("commit container {}", record.name))?;
    let name = made.references.first().map(Reference::familiar);
    Ok((made.id.to_string(), name.unwrap_or_default()))
}

fn snapshot(core: &Core, record: &ContainerRecord) -> Result<Snapshot> {
    let image = Digest::parse(&record.image_id)?;
    core.images.snapshot(&record.id, &image)
}

/// What every start leaves in a container whose image has no place for it.
fn leftovers(snapshot: &Snapshot) -> Result<Leftovers> {
    let below = crate::image::layers::open(&snapshot.lowers)?;
    let files = FILES.iter().map(|(_, target)| *target);
    Ok(Leftovers::new(below, KERNEL.into_iter().chain(files)))
}

/// How a container was started, as the defaults of an image.
fn config_of(record: &ContainerRecord, image: &ImageConfig) -> ImageConfig {
    let (spec, effective) = (&record.spec, &record.effective);
    let (entrypoint, command) = command_line(spec, image);
    let words = |words: &[String]| (!words.is_empty()).then(|| words.to_vec());
    let stated = |dir: &String| !(dir == "/" && image.working_dir.is_empty());
    let mut volumes: Vec<String> = effective.volumes.iter().cloned().collect();
    volumes.extend(spec.mounts.iter().filter_map(|mount| match mount {
        Mount::Volume { name, target, .. } if name.is_empty() => Some(target.clone()),
        _ => None,
    }));
    volumes.sort();
    volumes.dedup();
    ImageConfig {
        env: effective.env.clone(),
        entrypoint: words(entrypoint),
        command: words(command),
        user: effective.user.clone(),
        working_dir: Some(effective.working_dir.clone())
            .filter(stated)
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
        // Triggers are for the build that follows this image, which has been.
        on_build: Vec::new(),
    }
}
