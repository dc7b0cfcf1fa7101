//! Carries anonymous volumes through a worker's takeover.
//!
//! Their names are random, and the specs that list them are lost with the manager. The handover journal gives them
//! to the new services.

use std::collections::BTreeMap;

use orc_base::{Context, Result};
use orc_compose::job::request::{Change, JournalStep};
use orc_compose::model::Project;
use orc_compose::record::Location;
use orc_compose::state::labels::PROJECT;
use orc_compose::state::replicas::Replica;
use orc_host::container::{Container, ContainerFilter, Mount};
use orc_host::network::cluster::POD_UID;
use orc_host::swarm::slot_volumes::{ANONYMOUS, SLOT_MOUNT, SlotMount, normalize};
use orc_terminal::out;

use crate::connection::Connection;
use crate::options::RunOptions;
use crate::select;

/// `SERVICE.SLOT.ID`, with the node's ID as the slot of a global service.
const TASK_NAME: &str = "com.docker.swarm.task.name";
const SERVICE_NAME: &str = "com.docker.swarm.service.name";

/// Journals the volumes of the worker's own tasks, of all projects, because leaving removes their containers.
pub(super) async fn keep_local(
    connection: &dyn Connection,
    options: RunOptions,
    node: &str,
) -> Result<()> {
    let host = connection.host().await?;
    let mut containers = host.list_containers(&ContainerFilter::everything()).await?;
    containers.retain(|container| container.labels.contains_key(POD_UID));
    // The newest comes last, and wins.
    for container in containers.iter().rev() {
        for mount in &container.spec.mounts {
            if let Mount::Volume { name, labels, .. } = mount
                && labels.contains_key(ANONYMOUS)
                && let Some(project) = labels.get(PROJECT)
                && let Some((service, slot)) = owner(container, name)
            {
                let mount = SlotMount {
                    service: service.to_owned(),
                    slot: slot.parse().unwrap_or(1),
                    target: normalize(mount.target()),
                };
                keep(connection, options, project, node, mount, name.clone()).await?;
            }
        }
    }
    Ok(())
}

/// The service and the slot. A sidecar has no task name, but its volumes are named `SERVICE-TOKEN-SLOT`.
fn owner<'a>(container: &'a Container, volume: &'a str) -> Option<(&'a str, &'a str)> {
    if let Some(task) = container.labels.get(TASK_NAME) {
        return Some((
            container.labels.get(SERVICE_NAME)?.as_str(),
            task.rsplit('.').nth(1)?,
        ));
    }
    let (prefix, slot) = volume.rsplit_once('-')?;
    Some((prefix.rsplit_once('-')?.0, slot))
}

/// Journals a promoted standby copy, if it is anonymous.
pub(super) async fn keep_copy(
    connection: &dyn Connection,
    options: RunOptions,
    project: &str,
    name: &str,
) -> Result<()> {
    let volume = connection.host().await?.inspect_volume(name).await?;
    if let Some(text) = volume.labels.get(SLOT_MOUNT) {
        let parse = || -> Result<SlotMount> { Ok(serde_json::from_str(text)?) };
        let mount = parse().context(|| format!("volume {name}: label {SLOT_MOUNT}"))?;
        // A shared volume takes the volumes of other projects along.
        let project = volume.labels.get(PROJECT).map_or(project, String::as_str);
        keep(connection, options, project, "", mount, name.to_owned()).await?;
    } else if volume.labels.contains_key(ANONYMOUS) {
        out::warning(&format!(
            "the data of anonymous volume {name} is left behind: its standby copy does not say which service mounted it"
        ));
    }
    Ok(())
}

/// `node` matters only for a global service.
async fn keep(
    connection: &dyn Connection,
    options: RunOptions,
    project: &str,
    node: &str,
    mount: SlotMount,
    volume: String,
) -> Result<()> {
    let mut named = Project::default();
    named.name = project.to_owned();
    let context = select::open_at(connection, options, &named, Location::Host).await?;
    let mut all = context.survey().await?.1.replicas;
    let replicas = all.entry(mount.service).or_default();
    if let Some(replica) = replicas
        .iter_mut()
        .find(|replica| replica.number == mount.slot)
    {
        replica.volumes.insert(mount.target, volume);
    } else {
        replicas.push(Replica {
            number: mount.slot,
            node: node.to_owned(),
            volumes: BTreeMap::from([(mount.target, volume)]),
        });
        replicas.sort_by_key(|replica| replica.number);
    }
    context
        .submit(Change::Journal(JournalStep::Inherit(all)))
        .await
        .map(drop)
}
