//! Switches volumes to their standby copies.
//!
//! ```text
//! record the chosen node ─▶ verify and promote its copies ─▶ bind them, release the old ones, delete the old pods
//! ```
//!
//! Any manager records the choice. The leader does the rest, and repeats it after an interruption.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use orc_base::failpoint::failpoint;
use orc_base::units::format_duration;
use orc_base::{Error, Kind, Result, Time};
use orc_host::swarm::standby::Failover;
use orc_host::swarm::volumes::VolumeState;
use orc_host::volume::aside::Aside;
use orc_host::volume::snapshot::StandbyAction;
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::Action;
use orc_reconcile::pods;
use orc_reconcile::reference::Ref;
use orc_reconcile::volume::mounts;
use orc_reconcile::volume::record::{self, NodeStatus, VolumeRecord};

use crate::moving::{check_fit, co_mounted_volumes};
use crate::remote::{ClusterClient, POLL_INTERVAL, TASK_KINDS};
use crate::standby_record::{StandbyRecord, StandbyRecords, has_data, node_status, primary};

/// How long a client waits for the leader.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Chooses the newest usable copy, or the one on `requested`.
pub(super) fn plan(
    cache: &Cache,
    records: &StandbyRecords,
    volume: &str,
    requested: Option<&str>,
) -> Result<Failover> {
    let record = records
        .get(volume)
        .filter(|record| !record.copies.is_empty())
        .ok_or_else(|| {
            Error::not_found(format!(
                "volume {volume} has no standby copy: see `orc volume ls --cluster`"
            ))
        })?;
    let source = primary(cache, volume);
    let from = source.map_or("", |copy| copy.node);
    let (mounted, users) = co_mounted_volumes(cache, volume, from)?;
    let is_lost = !source.is_some_and(|copy| has_data(cache, copy));
    let is_unreachable = source.is_some_and(|copy| copy.node_status(cache) == NodeStatus::Down);
    // Unlike `users`, this includes the pods that have been told to stop.
    let at_most_one = cache.pods_on(from).find(|pod| {
        is_unreachable
            && pods::is_at_most_one(cache, pod)
            && record
                .group
                .iter()
                .any(|name| mounts::uses_volume(cache, pod, name))
    });
    let check = |node: &str| {
        let status = node_status(cache, node);
        if status != NodeStatus::Ready {
            return Err(Error::unavailable(format!(
                "node {node} has a standby copy, but is {}",
                status.as_str()
            )));
        }
        for member in &record.group {
            if records.get(member).and_then(|other| other.copies.get(node))
                != record.copies.get(node)
            {
                return Err(Error::conflict(format!(
                    "node {node} has no matching copy of volume {member}"
                )));
            }
        }
        // Otherwise the switch is not urgent, and the move does its own checks.
        if is_lost && requested.is_none() {
            check_fit(cache, &users, node)?;
            if let Some(other) = mounted.iter().find(|name| !record.group.contains(name)) {
                return Err(Error::conflict(format!(
                    "its tasks also need volume {other}, which has no copy yet: use `--to {node}` to switch anyway"
                )));
            }
        }
        Ok(())
    };
    let mut copies = Vec::from_iter(
        record
            .copies
            .iter()
            .filter(|(node, _)| requested.is_none_or(|name| name == *node)),
    );
    copies.sort_by_key(|(node, generation)| {
        std::cmp::Reverse((record.failover.as_ref() == Some(node), **generation))
    });
    let mut errors = Vec::new();
    for (node, generation) in copies {
        match check(node) {
            Ok(()) => {
                return Ok(Failover {
                    volumes: record.group.clone(),
                    from: from.to_owned(),
                    to: node.clone(),
                    loses_after: is_lost.then_some(generation.time),
                    at_most_one: at_most_one.map(|pod| mounts::service_name(pod).to_owned()),
                });
            }
            Err(error) => errors.push(error),
        }
    }
    Error::all(errors)?;
    Err(Error::not_found(format!(
        "node {} has no standby copy of volume {volume}",
        requested.unwrap_or_default()
    )))
}

/// Refuses what only a person may decide. The volume has been unavailable since `lost`.
pub(super) fn check_automatic(records: &StandbyRecords, plan: &Failover, lost: Time) -> Result<()> {
    let Failover { from, to, .. } = plan;
    if let Some(service) = &plan.at_most_one {
        return Err(Error::conflict(format!(
            "service {service} must not run twice, and may still be running on node {from}"
        )));
    }
    let group = || plan.volumes.iter().filter_map(|name| records.get(name));
    if let Some(doubt) = group().find_map(StandbyRecord::doubt) {
        return Err(Error::conflict(doubt));
    }
    if group().any(|record| record.restored > plan.loses_after) {
        return Err(Error::conflict(format!(
            "the copy on node {to} has the data from before the last restore"
        )));
    }
    let settings = || group().filter_map(|record| record.settings);
    let limit = settings()
        .filter_map(|settings| settings.failover_max_age)
        .min()
        .or_else(|| settings().map(|settings| settings.late_after()).min());
    match plan.loses_after.zip(limit) {
        Some((copied, limit)) if lost.since(copied) > limit => Err(Error::conflict(format!(
            "the copy on node {to} is from {}, and failover_max_age is {}",
            orc_kube::format_time(copied),
            format_duration(limit)
        ))),
        _ => Ok(()),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trigger {
    DryRun,
    User,
    /// `failover_after` has passed since the volume became unavailable.
    Timer {
        lost: Time,
    },
}

/// Plans a failover, and records it if it is needed.
pub(super) async fn request(
    cluster: &ClusterClient,
    volume: &str,
    node: Option<&str>,
    trigger: Trigger,
) -> Result<Failover> {
    cluster
        .transact_standbys(TASK_KINDS, |cache, records, _| {
            let plan = plan(cache, records, volume, node)?;
            if plan.loses_after.is_none() {
                // "Loses nothing" must not be said of a move that would be refused.
                let (_, users) = co_mounted_volumes(cache, volume, &plan.from)?;
                check_fit(cache, &users, &plan.to)?;
                return Ok((Vec::new(), plan));
            }
            if let Trigger::Timer { lost } = trigger {
                check_automatic(records, &plan, lost)?;
            }
            for (name, record) in records {
                if trigger != Trigger::DryRun && plan.volumes.contains(name) {
                    (record.failover, record.error) = (Some(plan.to.clone()), None);
                }
            }
            Ok((Vec::new(), plan))
        })
        .await
}

/// Waits until the leader has finished a recorded failover.
pub(super) async fn wait(cluster: &ClusterClient, volume: &str, to: &str) -> Result<()> {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        let record = cluster
            .transact_standbys(&[], |_, records, _| {
                Ok((Vec::new(), records.get(volume).cloned()))
            })
            .await?
            .unwrap_or_default();
        let error = record
            .error
            .unwrap_or_else(|| "no response from the leader".to_owned());
        if record.failover.is_none() {
            let is_switched = primary(&cluster.read(TASK_KINDS).await?, volume)
                .is_some_and(|copy| copy.node == to);
            return if is_switched {
                Ok(())
            } else {
                Err(Error::conflict(error))
            };
        }
        if tokio::time::Instant::now() >= deadline {
            return Err(Error::timeout(error)
                .within("the failover is not finished, and the cluster keeps trying"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Executes the recorded failover of `volumes` to the node `to`.
pub(super) async fn execute(cluster: &ClusterClient, volumes: &[String], to: &str) -> Result<()> {
    failpoint("failover", "recorded");
    let (records, daemon) = (cluster.standby_records().await?, (cluster.connect)(to));
    let (mut checks, mut promotions) = (Vec::new(), Vec::new());
    for volume in volumes {
        let generation = records
            .get(volume)
            .and_then(|record| record.copies.get(to))
            .map_or(i64::MAX, |copy| copy.number);
        checks.push((volume, StandbyAction::Verify { generation }));
        let name = volume.clone();
        promotions.push((volume, StandbyAction::Promote { generation, name }));
    }
    for (volume, action) in [checks, promotions].concat() {
        let Err(error) = daemon.update_standby(volume, &action).await else {
            continue;
        };
        let error = error.within(format!("node {to}"));
        match (&action, error.kind()) {
            (StandbyAction::Verify { .. }, Kind::Conflict) | (_, Kind::NotFound) => {
                // What is left of the copy may be all that there is.
                let cancel = |record: &mut StandbyRecord| {
                    record.set_copy_aside(to, Aside::Damaged);
                    (record.failover, record.error) = (None, Some(error.to_string()));
                };
                cluster.update_standbys(volumes, &cancel).await?;
                return Err(error);
            }
            _ => return Err(error),
        }
    }
    failpoint("failover", "promoted");
    cluster
        .transact_standbys(TASK_KINDS, |cache, records, now| {
            Ok((switch(cache, records, volumes, to, now)?, ()))
        })
        .await?;
    tracing::warn!("volume {} failed over to node {to}", volumes.join(", "));
    failpoint("failover", "switched");
    Ok(())
}

fn switch(
    cache: &Cache,
    records: &mut StandbyRecords,
    volumes: &[String],
    to: &str,
    now: Time,
) -> Result<Vec<Action>> {
    let cancelled = || Error::conflict("the failover was cancelled");
    let (node, mut actions) = (cache.nodes.get("", to).ok_or_else(cancelled)?, Vec::new());
    for volume in volumes {
        let record = records
            .get_mut(volume)
            .filter(|record| record.failover.as_deref() == Some(to))
            .ok_or_else(cancelled)?;
        let origin = record
            .origin
            .as_ref()
            .and_then(|(node, _)| VolumeRecord::find(cache, volume, node));
        match primary(cache, volume)
            .or(origin)
            .filter(|old| old.node != to)
        {
            Some(old) => {
                actions.extend(old.switch_to(cache, node, VolumeState::Released, None));
                record.cleanup.push((
                    old.node.to_owned(),
                    StandbyAction::SetAside {
                        name: Aside::Diverged.name(volume, now),
                    },
                ));
            }
            None => actions.push(record::put(
                cache,
                volume,
                &record.project,
                node,
                VolumeState::Bound,
            )),
        }
        record.failed_over = record.copies.get(to).map(|copy| {
            let copied = orc_kube::format_time(copy.time);
            (
                now,
                format!("switched to node {to}, without the writes after {copied}"),
            )
        });
        record.switched_to(to);
    }
    // Their node cannot confirm that they have stopped, and a StatefulSet would wait for that.
    for pod in cache.pods.all() {
        if pods::node(pod).is_some_and(|node| node != to)
            && volumes
                .iter()
                .any(|volume| mounts::uses_volume(cache, pod, volume))
        {
            let mut delete = Action::delete(Ref::new::<Pod>(pod.namespace(), pod.name()), &**pod);
            if let Action::Delete { grace_seconds, .. } = &mut delete {
                *grace_seconds = Some(0);
            }
            actions.push(delete);
        }
    }
    Ok(actions)
}
