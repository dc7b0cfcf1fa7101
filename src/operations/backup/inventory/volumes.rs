//! Describes volumes as the items of a backup.

use orc_base::{Context, Kind, Result};
use orc_host::backup::{Item, ItemKind};
use orc_host::journal::Access;
use orc_host::swarm::volumes::{ClusterVolume, VolumeState};
use orc_host::volume::project_files::PathKind;
use orc_host::volume::snapshot::Source;
use orc_host::volume::{Volume, VolumeSpec};
use orc_kube::kinds::{PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, POD};
use orc_kube::{ListOptions, Scope, Target};
use orc_reconcile::volume::mounted;
use orc_records::Daemon;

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
                mounted_at: None,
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

/// A copy that is unavailable is `missing`.
pub(super) async fn cluster_items(
    daemon: &Daemon,
    copies: &[&ClusterVolume],
    missing: &mut Vec<String>,
) -> Result<Vec<Item>> {
    if !copies.is_empty() {
        for standby in daemon.membership.volumes().await?.standbys().await? {
            if let Some(entry) = standby.journal
                && copies.iter().any(|copy| copy.name == standby.volume)
            {
                entry.check(Access::Copy)?;
            }
        }
    }
    let mut items = Vec::new();
    for copy @ ClusterVolume {
        name,
        node,
        node_status,
        ..
    } in copies
    {
        if !copy.is_available() {
            let users = String::from_iter(
                copy.services
                    .iter()
                    .map(|service| format!("service {service}: ")),
            );
            missing.push(format!(
                "{users}volume {name} is not copied, because its node {node} is {node_status}"
            ));
            continue;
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

/// A claim's data as the volume `spec`, read where a pod mounts it, or else the reason why it cannot be copied.
pub(super) async fn claim_item(
    daemon: &Daemon,
    namespace: &str,
    claim: &str,
    spec: VolumeSpec,
) -> Result<std::result::Result<Item, &'static str>> {
    const UNMOUNTED: &str = "no running pod mounts it";
    let (api, options) = ((daemon.objects)().await?, ListOptions::default());
    let pods = api
        .list(&Scope::namespaced(&POD, namespace), &options)
        .await?
        .items;
    let users = mounted::users(&pods, claim);
    let Some(node) = users.first().map(|pod| pod.text(&["spec", "nodeName"])) else {
        return Ok(Err(UNMOUNTED));
    };
    if users
        .iter()
        .any(|pod| pod.text(&["spec", "nodeName"]) != node)
    {
        return Ok(Err(
            "its pods are on several nodes, and cannot be frozen together",
        ));
    }
    let claim = api
        .get(&Target::new(&PERSISTENT_VOLUME_CLAIM, namespace, claim), "")
        .await?;
    let volume = api
        .get(
            &Target::new(&PERSISTENT_VOLUME, "", claim.text(&["spec", "volumeName"])),
            "",
        )
        .await?;
    let host = daemon.membership.node_daemon(node).await?;
    for pod in users {
        let mounted_at = mounted::source(pod.uid(), &volume);
        let is_directory = match &mounted_at {
            Some(Source::Volume { name, .. }) => match host.inspect_volume(name).await {
                // The pod has the claim, but none of its containers mounts it.
                Err(error) if error.kind() == Kind::NotFound => continue,
                found => found.map(|_| true),
            },
            Some(Source::Path(path)) => host
                .inspect_path(path.clone(), false)
                .await
                .map(|found| matches!(found.kind, PathKind::Directory | PathKind::Empty)),
            Some(Source::Image { .. }) | None => Ok(false),
        };
        if !is_directory.context(|| format!("node {node}"))? {
            return Ok(Err(
                "it is neither a CSI file system nor a data directory of its node",
            ));
        }
        return Ok(Ok(Item {
            path: format!("volumes/{}", spec.name),
            node: node.to_owned(),
            kind: ItemKind::Volume {
                spec,
                anonymous: false,
                per_node: false,
                mounted_at,
            },
        }));
    }
    Ok(Err(UNMOUNTED))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_claim_keeps_its_name_and_source() {
        let stored =
            include_str!("../../../../tests/fixtures/optional-members/backup-claim-item.json");
        let item: Item = serde_json::from_str(stored).unwrap();
        assert_eq!(item.title(), "volume disk");
        assert_eq!(item.source(), Some(Source::Path("/srv/disk".into())));
    }
}
