//! Updates the standby copies of the volumes that tasks mount together.
//!
//! A node stores a new generation of each volume beside the old one. One transaction then records them all, and
//! only afterwards are the old ones removed, so the recorded generations always exist and match.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::failpoint::failpoint;
use orc_base::{Context, Error, Result};
use orc_host::swarm::slot_volumes::{SLOT_MOUNT, SlotMount};
use orc_host::swarm::standby::StandbySettings;
use orc_host::volume::aside::Aside;
use orc_host::volume::snapshot::StandbyAction;
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::volume::mounts::extras_mounts;
use orc_reconcile::volume::record::{NodeStatus, PROJECT, VolumeRecord};

use crate::moving::{check_fit, co_mounted_volumes, meets_constraints};
use crate::remote::{ClusterClient, RECORD_KINDS};
use crate::standby_record::{Generation, StandbyRecords, node_status, primary};
use crate::transfer::{self, Transfer};

#[derive(Debug)]
pub(super) struct SyncPlan {
    pub(super) volumes: Vec<String>,
    pub(super) from: String,
    project: String,
    pub(super) targets: Vec<String>,
    /// The nodes that may hold the data. `None` if no task is known.
    allowed: Option<BTreeSet<String>>,
    /// The strictest settings in the group.
    settings: StandbySettings,
    /// By anonymous volume.
    slot_mounts: BTreeMap<String, SlotMount>,
}

/// Prefers the nodes that have a copy, and then those with the fewest copies of other volumes.
pub(super) fn plan(
    cache: &Cache,
    records: &StandbyRecords,
    source: VolumeRecord<'_>,
) -> Result<SyncPlan> {
    let (mut volumes, users) = co_mounted_volumes(cache, source.volume, source.node)?;
    let record = &records[source.volume];
    if users.is_empty() && !record.group.is_empty() {
        // A stopped service will need the same volumes again.
        volumes.clone_from(&record.group);
        volumes.retain(|name| primary(cache, name).is_some_and(|copy| copy.node == source.node));
    }
    let group = || volumes.iter().filter_map(|name| records.get(name));
    let settings = group()
        .filter_map(|record| record.settings)
        .max_by_key(|settings| settings.copies)
        .unwrap_or_default();
    let nodes = cache
        .nodes
        .all()
        .filter(|node| NodeStatus::from_node(node) == NodeStatus::Ready);
    let mut targets = Vec::from_iter(nodes.map(|node| node.name().to_owned()).filter(|node| {
        volumes
            .iter()
            .all(|volume| VolumeRecord::find(cache, volume, node).is_none())
            && group().all(|record| record.cleanup.iter().all(|(busy, _)| busy != node))
    }));
    // A constraint may be there to keep the data off a node, so it outlasts the tasks.
    let allowed = if users.is_empty() {
        record.allowed.clone()
    } else {
        let nodes = cache
            .nodes
            .all()
            .filter(|node| meets_constraints(cache, &users, node));
        Some(nodes.map(|node| node.name().to_owned()).collect())
    };
    targets.retain(|node| allowed.as_ref().is_none_or(|nodes| nodes.contains(node)));
    // A copy on a node that has no room for the tasks still saves the data.
    targets.sort_by_cached_key(|node| {
        (
            check_fit(cache, &users, node).is_err(),
            !record.copies.contains_key(node),
            records
                .values()
                .filter(|other| other.copies.contains_key(node))
                .count(),
        )
    });
    targets.truncate(settings.copies.into());
    let mounts = Vec::from_iter(users.iter().copied().flat_map(extras_mounts));
    let slot_mounts = BTreeMap::from_iter(volumes.iter().filter_map(|name| {
        let found = mounts.iter().find_map(|mount| SlotMount::find(mount, name));
        Some((
            name.clone(),
            found.or_else(|| records.get(name)?.slot_mount.clone())?,
        ))
    }));
    Ok(SyncPlan {
        volumes,
        from: source.node.to_owned(),
        project: if record.project.is_empty() {
            source.annotation(PROJECT)
        } else {
            &record.project
        }
        .to_owned(),
        targets,
        allowed,
        settings,
        slot_mounts,
    })
}

impl SyncPlan {
    pub(super) async fn execute(&self, cluster: &ClusterClient) -> Result<()> {
        cluster.check_journal(&self.project).await?;
        self.check_origins(cluster).await?;
        let mut errors = Vec::new();
        for node in &self.targets {
            errors.extend(
                self.copy_to(cluster, node)
                    .await
                    .context(|| format!("copy to node {node}"))
                    .err(),
            );
        }
        Error::all(errors)?;
        if self.targets.len() < self.settings.copies.into() {
            return Err(Error::unavailable(format!(
                "only {} of {} copies can be updated: no other node is ready, meets the constraints of its services, and has no volume of that name",
                self.targets.len(),
                self.settings.copies
            )));
        }
        cluster
            .update_standbys(&self.volumes, &|record| {
                for node in record
                    .copies
                    .clone()
                    .keys()
                    .filter(|node| !self.targets.contains(node))
                {
                    record.remove_copy(node);
                }
            })
            .await
    }

    /// A volume that was replaced, perhaps by an empty one, must not overwrite the copies of its predecessor.
    /// They become volumes of their own instead.
    async fn check_origins(&self, cluster: &ClusterClient) -> Result<()> {
        let mut origins = Vec::new();
        for name in &self.volumes {
            origins.push((
                self.from.clone(),
                (cluster.connect)(&self.from)
                    .inspect_volume(name)
                    .await?
                    .created,
            ));
        }
        let is_replaced = cluster
            .transact_standbys(&[], |_, records, _| {
                let mut is_replaced = false;
                for (name, origin) in self.volumes.iter().zip(&origins) {
                    let Some(record) = records
                        .get_mut(name)
                        .filter(|record| record.failover.is_none())
                    else {
                        continue;
                    };
                    record.allowed.clone_from(&self.allowed);
                    if record
                        .origin
                        .replace(origin.clone())
                        .is_none_or(|old| old == *origin)
                    {
                        continue;
                    }
                    for node in record.copies.clone().keys() {
                        record.set_copy_aside(node, Aside::Standby);
                        is_replaced = true;
                    }
                }
                Ok((Vec::new(), is_replaced))
            })
            .await?;
        if is_replaced {
            return Err(Error::conflict(
                "the volume was replaced, so its earlier copies are kept as separate volumes",
            ));
        }
        Ok(())
    }

    async fn copy_to(&self, cluster: &ClusterClient, node: &str) -> Result<()> {
        let (source, target, records) = (
            (cluster.connect)(&self.from),
            (cluster.connect)(node),
            cluster.standby_records().await?,
        );
        let (mut transfers, mut origins) = (Vec::new(), Vec::new());
        for name in &self.volumes {
            let mut transfer = Transfer::open(cluster, &*source, &*target, name).await?;
            if let Some(mount) = self.slot_mounts.get(name) {
                transfer
                    .spec
                    .labels
                    .insert(SLOT_MOUNT.to_owned(), serde_json::to_string(mount)?);
            }
            transfers.push(transfer);
            origins.push((
                self.from.clone(),
                source.inspect_volume(name).await?.created,
            ));
        }
        transfer::seed(&*target, &transfers).await?;
        let time = cluster.clock.now();
        let last = self
            .volumes
            .iter()
            .filter_map(|name| records.get(name)?.copies.get(node))
            .max()
            .copied();
        // Also increases if the clock goes back.
        let number = last
            .map_or(0, |last| last.number + 1 + time.nanos() % 1_000_000)
            .max(time.nanos());
        let bytes = transfer::sync(
            &*source,
            &*target,
            &transfers,
            last.map(|last| time.since(last.time)),
            self.settings.freeze_timeout,
        )
        .await?;
        // A restore may have begun meanwhile.
        cluster.check_journal(&self.project).await?;
        for transfer @ Transfer { spec, replica, .. } in &transfers {
            target
                .update_standby(
                    &spec.name,
                    &StandbyAction::Save {
                        replica: replica.value.clone(),
                        generation: number,
                        spec: transfer.final_spec(&*source).await?,
                    },
                )
                .await?;
            failpoint("standby", "saved");
        }
        cluster
            .transact_standbys(RECORD_KINDS, |cache, records, _| {
                for (name, origin) in self.volumes.iter().zip(&origins) {
                    let record = records.entry(name.clone()).or_default();
                    let is_current = record.failover.is_none()
                        && *record.origin.get_or_insert_with(|| origin.clone()) == *origin;
                    let source = primary(cache, name).filter(|copy| {
                        copy.node == self.from
                            && is_current
                            && node_status(cache, node).is_reachable()
                    });
                    record.is_claim = source
                        .ok_or_else(|| {
                            Error::conflict(format!("volume {name} was moved or removed meanwhile"))
                        })?
                        .is_provisioned;
                    record
                        .unconfirmed
                        .retain(|other| other != node && *other != self.from);
                    record.slot_mount = self.slot_mounts.get(name).cloned();
                    record.group.clone_from(&self.volumes);
                    record.copies.insert(
                        node.to_owned(),
                        Generation {
                            number,
                            time,
                            bytes,
                        },
                    );
                }
                Ok((Vec::new(), ()))
            })
            .await?;
        failpoint("standby", "recorded");
        for name in &self.volumes {
            target
                .update_standby(name, &StandbyAction::Prune { before: number })
                .await?;
        }
        Ok(())
    }
}
