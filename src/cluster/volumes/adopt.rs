//! The steps of a deployment that need the nodes' daemons, run before its volumes are planned.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Context, Error, Kind, Result};
use orc_host::Host;
use orc_host::container::origin::COMPOSE_PROJECT;
use orc_host::container::{ContainerFilter, Mount};
use orc_host::swarm::slot_volumes::SlotVolumes;
use orc_host::swarm::volumes::VolumeState;
use orc_host::swarm::{STACK, ServiceSpec};
use orc_reconcile::cache::Cache;
use orc_reconcile::pods;
use orc_reconcile::volume::inventory::project;
use orc_reconcile::volume::mounts;
use orc_reconcile::volume::record::{self, VolumeRecord};

use crate::remote::{ClusterClient, RECORD_KINDS, USER_KINDS};

/// Converts the anonymous volumes that the services refer to into cluster volumes. Each is on `local_node` or
/// on the node of one of the service's tasks.
pub(super) async fn adopt(
    cluster: &ClusterClient,
    services: &[ServiceSpec],
    local_node: &str,
) -> Result<()> {
    if services
        .iter()
        .flat_map(ServiceSpec::mounts)
        .filter_map(SlotVolumes::from_mount)
        .all(|volumes| volumes.adopted.is_empty())
    {
        return Ok(());
    }
    let cache = cluster.read(USER_KINDS).await?;
    for spec in services {
        let tasks = cache
            .pods
            .all()
            .filter(|pod| mounts::service_name(pod) == spec.name);
        let nodes: BTreeSet<&str> = tasks
            .filter_map(|pod| pods::node(pod))
            .chain([local_node])
            .collect();
        for mount in spec.mounts() {
            let (Some(volumes), Mount::Volume { labels, .. }) =
                (SlotVolumes::from_mount(mount), mount)
            else {
                continue;
            };
            for volume in volumes.adopted.values() {
                if VolumeRecord::copies_of(&cache, volume).is_empty() {
                    let adopted = adopt_one(cluster, volume, labels, &nodes).await;
                    adopted.context(|| {
                        format!(
                            "service {}: keep the anonymous volume at {}",
                            spec.name,
                            mount.target()
                        )
                    })?;
                }
            }
        }
    }
    Ok(())
}

/// A volume that none of the nodes has was removed by the user, and will be recreated.
async fn adopt_one(
    cluster: &ClusterClient,
    volume: &str,
    labels: &BTreeMap<String, String>,
    nodes: &BTreeSet<&str>,
) -> Result<()> {
    let mut errors = Vec::new();
    for node in nodes {
        let daemon = (cluster.connect)(node);
        match daemon.inspect_volume(volume).await {
            Err(error) if error.kind() == Kind::NotFound => {}
            Err(error) => errors.push(error.within(format!("node {node}"))),
            Ok(_) => {
                daemon.retain_volume(volume, labels).await?;
                let bind = |cache: &Cache, _| {
                    let put = cache.nodes.get("", node).map(|node| {
                        record::put(cache, volume, &project(labels), node, VolumeState::Bound)
                    });
                    Ok((Vec::from_iter(put), ()))
                };
                return cluster.transact(RECORD_KINDS, bind).await;
            }
        }
    }
    Error::all(errors)
}

/// Fails with `Conflict` if a node runs the services' project outside the cluster and uses one of their
/// volumes.
pub(super) async fn check_nodes(cluster: &ClusterClient, services: &[ServiceSpec]) -> Result<()> {
    let cache = cluster.read(RECORD_KINDS).await?;
    let mut volumes: BTreeMap<(&str, &str), Vec<String>> = BTreeMap::new();
    for spec in services {
        let Some(stack) = spec.labels.get(STACK) else {
            continue;
        };
        for used in mounts::service_volumes(spec) {
            for copy in VolumeRecord::copies_of(&cache, &used.volume) {
                if copy.node_status(&cache).is_reachable() {
                    volumes
                        .entry((copy.node, stack))
                        .or_default()
                        .push(used.volume.clone());
                }
            }
        }
    }
    for ((node, stack), volumes) in volumes {
        // An unresponsive node repeats this check itself before it starts a task.
        if let Err(error) =
            check_host_project(&*(cluster.connect)(node), node, stack, volumes, true).await
            && error.kind() == Kind::Conflict
        {
            return Err(error);
        }
    }
    Ok(())
}

/// Fails with `Conflict` if a container of the Compose project mounts one of `volumes`. Stopped containers
/// count only with `include_stopped`.
pub async fn check_host_project(
    host: &dyn Host,
    node: &str,
    project: &str,
    volumes: Vec<String>,
    include_stopped: bool,
) -> Result<()> {
    if volumes.is_empty() {
        return Ok(());
    }
    let filter = ContainerFilter {
        all: include_stopped,
        volumes,
        ..ContainerFilter::labelled(COMPOSE_PROJECT, project)
    };
    let containers = host.list_containers(&filter).await?;
    match containers
        .iter()
        .find(|container| container.spec.sandbox.is_none())
    {
        Some(container) => Err(Error::conflict(format!(
            "project {project} runs outside the cluster on node {node}, and its container {} uses the same volume: move it with `orc up --cluster` on that node, or remove it with `orc down` there",
            container.name
        ))),
        None => Ok(()),
    }
}
