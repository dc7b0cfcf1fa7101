//! Describes volumes as the items of a backup.

use orc_base::{Context, Error, Kind, Result};
use orc_host::backup::{Item, ItemKind};
use orc_host::swarm::volumes::{ClusterVolume, VolumeState};
use orc_host::volume::{Volume, VolumeSpec};

use crate::daemon::Daemon;

/// `None` for a tmpfs.
pub(super) fn item(volume: Volume, node: &str, per_node: bool) -> Option<Item> {
    let Volume {
        name,
        driver,
        options,
        labels,
        anonymous,
        ..
    } = volume;
    options
        .get("type")
        .is_none_or(|kind| kind != "tmpfs")
        .then(|| Item {
            path: if per_node {
                format!("volumes/{name}@{node}")
            } else {
                format!("volumes/{name}")
            },
            node: node.to_owned(),
            kind: ItemKind::Volume {
                spec: VolumeSpec {
                    name,
                    driver,
                    options,
                    labels,
                },
                anonymous,
                per_node,
            },
        })
}

/// The copies that services use.
pub(super) async fn current_copies(daemon: &Daemon) -> Result<Vec<ClusterVolume>> {
    let mut all = daemon.membership.volumes().await?.cluster_volumes().await?;
    all.retain(|copy| !copy.has_storage_class());
    let by_name = all.chunk_by(|a, b| a.name == b.name).flat_map(|copies| {
        let is_used = copies
            .iter()
            .any(|copy| matches!(copy.state, VolumeState::Bound | VolumeState::PerNode));
        copies.iter().filter(move |copy| {
            copy.state <= VolumeState::PerNode && !(is_used && copy.state == VolumeState::Available)
        })
    });
    Ok(by_name.cloned().collect())
}

/// Fails if any copy is unavailable, because a backup without it would pass for a complete one.
pub(super) async fn cluster_items(daemon: &Daemon, copies: &[&ClusterVolume]) -> Result<Vec<Item>> {
    let mut items = Vec::new();
    for copy @ ClusterVolume {
        name,
        node,
        node_status,
        ..
    } in copies
    {
        if !copy.is_available() {
            return Err(Error::unavailable(format!(
                "volume {name} is on node {node}, whose status is {node_status}"
            )));
        }
        let per_node = copies
            .iter()
            .any(|other| other.name == *name && other.node != *node);
        match daemon
            .membership
            .node_daemon(node)
            .await?
            .inspect_volume(name)
            .await
        {
            // It was assigned to the node, but no task has run yet.
            Err(error) if error.kind() == Kind::NotFound => {}
            volume => items.extend(item(
                volume.context(|| format!("node {node}"))?,
                node,
                per_node,
            )),
        }
    }
    Ok(items)
}
