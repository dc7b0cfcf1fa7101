//! The leader's loop for standby copies. Each volume has at most one job at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::TryStreamExt;
use orc_base::duty::Duty;
use orc_base::{Context, Error, Kind, Result, Time};
use orc_host::journal::Entry;
use orc_host::swarm::standby::{Standby, StandbyCopy, StandbyRequest};
use orc_host::swarm::volumes::MoveEvent;
use orc_host::volume::snapshot::StandbyAction;
use orc_reconcile::cache::Cache;
use orc_reconcile::pods;
use orc_reconcile::volume::record::{NodeStatus, VolumeRecord};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::failover::Trigger;
use crate::remote::{ClusterClient, RECORD_KINDS, TASK_KINDS};
use crate::standby_record::{
    StandbyRecord, StandbyRecords, effective_settings, has_data, node_status, primary,
};
use crate::standby_sync::{self, SyncPlan};
use crate::{failover, fence, moving};

const TICK: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
const CLEANUP_INTERVAL: Duration = Duration::from_secs(3);
/// Failovers do not count.
const MAX_CONCURRENT_SYNCS: usize = 4;
/// A failover is reported for this long, and until the old node has set its data aside.
const REPORT_FAILOVER_FOR: Duration = Duration::from_hours(1);

enum Job {
    /// Executes the failover to this node.
    Failover(String),
    /// The volume has been unavailable since then.
    RequestFailover(Time),
    /// Runs the pending actions of these nodes.
    Cleanup(Vec<String>),
    Retire,
    /// A drain first tries to move to this node.
    Sync(Result<Box<SyncPlan>>, Option<String>),
}

#[derive(Default)]
struct Scheduler {
    busy: BTreeSet<String>,
    down_since: BTreeMap<String, (Instant, Time)>,
    cleaned: BTreeMap<String, Instant>,
}

/// Runs until it is dropped.
pub(super) async fn run(cluster: &ClusterClient) -> Result<()> {
    let (mut scheduler, mut jobs) = (Scheduler::default(), JoinSet::new());
    // Its own duty, so that a failure does not cancel the running jobs.
    let mut duty = Duty::new("standby-planner", TICK).urgent();
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            Some(done) = jobs.join_next() => scheduler.finish(done.map_err(|error| Error::internal(error.to_string()))?),
            _ = ticks.tick() => {
                let due = duty.attempt(scheduler.next_jobs(cluster, jobs.len())).await;
                jobs.extend(due.into_iter().flatten().map(|(volumes, job)| run_job(cluster.clone(), volumes, job)));
            }
        }
    }
}

impl Scheduler {
    fn finish(&mut self, volumes: Vec<String>) {
        for volume in volumes {
            self.busy.remove(&volume);
        }
    }

    async fn next_jobs(
        &mut self,
        cluster: &ClusterClient,
        running: usize,
    ) -> Result<Vec<(Vec<String>, Job)>> {
        let (records, now, mut jobs) = (
            cluster.standby_records().await?,
            cluster.clock.now(),
            Vec::new(),
        );
        if records.is_empty() {
            return Ok(jobs);
        }
        let (mut cache, mut has_tasks) = (cluster.read(RECORD_KINDS).await?, false);
        self.cleaned
            .retain(|_, time| time.elapsed() < CLEANUP_INTERVAL);
        self.down_since
            .retain(|name, _| primary(&cache, name).is_some_and(|copy| !has_data(&cache, copy)));
        let mut by_age = Vec::from_iter(&records);
        by_age.sort_by_key(|(_, record)| record.attempted);
        for (name, record) in by_age {
            if self.busy.contains(name) {
                continue;
            }
            let mut next = self.urgent_job(&cache, &records, name, now);
            let source = primary(&cache, name)
                .filter(|copy| has_data(&cache, *copy) && copy.is_reported() && !copy.is_moving());
            // Listing all pods is costly, so it is done only if a sync or a drain may be due.
            if next.is_none()
                && running + jobs.len() < MAX_CONCURRENT_SYNCS
                && source.is_some_and(|copy| {
                    is_due(record, now, copy.node_status(&cache) != NodeStatus::Ready)
                })
            {
                if !std::mem::replace(&mut has_tasks, true) {
                    cache = cluster.read(TASK_KINDS).await?;
                }
                next = sync_job(&cache, &records, name, now);
            }
            if let Some((volumes, job)) = next.filter(|(volumes, _)| {
                volumes
                    .iter()
                    .all(|name| !self.busy.contains(name) && !is_planned(&jobs, name))
            }) {
                jobs.push((volumes, job));
            }
        }
        self.busy
            .extend(jobs.iter().flat_map(|(volumes, _)| volumes.clone()));
        Ok(jobs)
    }

    fn urgent_job(
        &mut self,
        cache: &Cache,
        records: &StandbyRecords,
        name: &str,
        now: Time,
    ) -> Option<(Vec<String>, Job)> {
        let record = &records[name];
        if let Some(node) = &record.failover {
            return Some((record.group.clone(), Job::Failover(node.clone())));
        }
        let nodes = record.cleanup.iter().map(|(node, _)| node.clone());
        let nodes =
            Vec::from_iter(nodes.filter(|node| node_status(cache, node) != NodeStatus::Down));
        let job = if record.is_claim && VolumeRecord::provisioned(cache, name).is_none()
            // While the volume's node is down, the copies may be all that is left.
|| effective_settings(records, name).is_none() && !record.copies.is_empty() && primary(cache, name).is_none_or(|copy| has_data(cache, copy))
        {
            Job::Retire
        } else if !nodes.is_empty() && !self.cleaned.contains_key(name) {
            self.cleaned.insert(name.to_owned(), Instant::now());
            Job::Cleanup(nodes)
        } else {
            primary(cache, name).filter(|copy| !has_data(cache, *copy))?;
            let (since, lost) = *self
                .down_since
                .entry(name.to_owned())
                .or_insert_with(|| (Instant::now(), now));
            (since.elapsed() >= record.settings?.failover_after?)
                .then_some(Job::RequestFailover(lost))?
        };
        Some((vec![name.to_owned()], job))
    }
}

fn is_planned(jobs: &[(Vec<String>, Job)], name: &String) -> bool {
    jobs.iter().any(|(volumes, _)| volumes.contains(name))
}

fn is_due(record: &StandbyRecord, now: Time, is_draining: bool) -> bool {
    let interval = match (record.settings, &record.error) {
        (None, _) => return false,
        (Some(settings), Some(_)) => settings.interval.min(RETRY_INTERVAL),
        (Some(_), None) if is_draining => Duration::ZERO,
        (Some(settings), None) => settings.interval,
    };
    record
        .attempted
        .is_none_or(|last| now.since(last) >= interval || last.is_far_ahead_of(now))
}

fn sync_job(
    cache: &Cache,
    records: &StandbyRecords,
    name: &str,
    now: Time,
) -> Option<(Vec<String>, Job)> {
    let source = primary(cache, name)?;
    let is_draining = match source.node_status(cache) {
        NodeStatus::Drained => true,
        // `kubectl drain` only cordons the node, and evicts the pods.
        NodeStatus::Paused => {
            moving::co_mounted_volumes(cache, name, source.node).is_ok_and(|(_, users)| {
                !users.is_empty() && users.iter().all(|pod| pods::node(pod).is_none())
            })
        }
        _ => false,
    };
    let move_to = is_draining
        .then(|| failover::plan(cache, records, name, None).ok())
        .flatten()
        .map(|plan| plan.to);
    if !is_due(&records[name], now, move_to.is_some()) {
        return None;
    }
    let plan = standby_sync::plan(cache, records, source);
    let volumes = plan
        .as_ref()
        .map_or_else(|_| vec![name.to_owned()], |plan| plan.volumes.clone());
    Some((volumes, Job::Sync(plan.map(Box::new), move_to)))
}

/// Records the outcome, and returns the volumes.
async fn run_job(cluster: ClusterClient, volumes: Vec<String>, job: Job) -> Vec<String> {
    let started = matches!(job, Job::Sync(..)).then(|| cluster.clock.now());
    let (is_cleanup, is_move) = (
        matches!(job, Job::Cleanup(_)),
        matches!(job, Job::Sync(_, Some(_))),
    );
    let result = tokio::select! {
        result = execute(&cluster, &volumes, &job) => result,
        Err(error) = watch_nodes(&cluster, &job) => Err(error),
    };
    let error = result.err().map(|error| error.to_string());
    let recorded = cluster
        .update_standbys(&volumes, &|record| {
            if error.is_some() && !is_cleanup || started.is_some() && !is_move {
                record.error.clone_from(&error);
                record.attempted = started.or(record.attempted);
            }
        })
        .await;
    tracing::debug!(?volumes, ?error, ?recorded, "finished a standby job");
    volumes
}

/// A connection to a dead node can hang for minutes, which would hold up the failover.
async fn watch_nodes(cluster: &ClusterClient, job: &Job) -> Result<()> {
    let nodes = match job {
        Job::Sync(Ok(plan), _) => Vec::from_iter(plan.targets.iter().chain([&plan.from])),
        Job::Cleanup(nodes) => Vec::from_iter(nodes),
        Job::Failover(node) => vec![node],
        _ => return Ok(()),
    };
    loop {
        tokio::time::sleep(TICK).await;
        let cache = cluster.read(&[&orc_kube::kinds::NODE]).await?;
        if let Some(node) = nodes
            .iter()
            .find(|node| !node_status(&cache, node).is_reachable())
        {
            return Err(Error::unavailable(format!("node {node} is down")));
        }
    }
}

async fn execute(cluster: &ClusterClient, volumes: &[String], job: &Job) -> Result<()> {
    let Some(volume) = volumes.first() else {
        return Ok(());
    };
    match job {
        Job::Failover(node) => failover::execute(cluster, volumes, node).await,
        Job::RequestFailover(lost) => {
            failover::request(cluster, volume, None, Trigger::Timer { lost: *lost })
                .await
                .map(drop)
                .context(|| "no automatic failover")
        }
        Job::Retire => {
            cluster
                .update_standbys(volumes, &StandbyRecord::retire)
                .await
        }
        Job::Cleanup(nodes) => {
            let mut errors = Vec::new();
            for node in nodes {
                errors.extend(clean_up(cluster, volume, node).await.err());
            }
            Error::all(errors)
        }
        Job::Sync(Err(error), _) => Err(error.clone()),
        Job::Sync(Ok(plan), None) => plan.execute(cluster).await,
        Job::Sync(Ok(plan), Some(node)) => {
            // A move takes the others along only if a task mounts them, and a drained service may have none.
            for volume in volumes {
                let cache = cluster.read(RECORD_KINDS).await?;
                if primary(&cache, volume).is_some_and(|copy| copy.node == node) {
                    continue;
                }
                let events: Vec<_> = moving::start(cluster.clone(), volume.clone(), node.clone())
                    .try_collect()
                    .await?;
                if let Some(MoveEvent::Failed(text)) = events.last() {
                    plan.execute(cluster).await?;
                    return Err(Error::conflict(format!("move to node {node}: {text}")));
                }
            }
            Ok(())
        }
    }
}

/// Runs a node's first pending action.
async fn clean_up(cluster: &ClusterClient, volume: &str, node: &str) -> Result<()> {
    let (cache, record) = (
        cluster.read(RECORD_KINDS).await?,
        cluster
            .standby_records()
            .await?
            .remove(volume)
            .unwrap_or_default(),
    );
    let position =
        |record: &StandbyRecord| record.cleanup.iter().position(|(other, _)| other == node);
    let Some((_, action)) = position(&record).map(|index| &record.cleanup[index]) else {
        return Ok(());
    };
    let is_in_use_again = match action {
        StandbyAction::SetAside { .. } => {
            primary(&cache, volume).is_some_and(|copy| copy.node == node)
        }
        _ => record.copies.contains_key(node),
    };
    if !is_in_use_again && node_status(&cache, node) != NodeStatus::Removed {
        match (cluster.connect)(node).update_standby(volume, action).await {
            Err(error) if error.kind() == Kind::NotFound => {}
            result => result?,
        }
    }
    cluster
        .update_standbys(&[volume.to_owned()], &|record| {
            if let Some(index) = position(record) {
                record.cleanup.remove(index);
            }
        })
        .await
}

pub(super) async fn configure(cluster: &ClusterClient, request: &StandbyRequest) -> Result<()> {
    let kinds = if request.volumes.is_empty() {
        &[]
    } else {
        RECORD_KINDS
    };
    cluster
        .transact_standbys(kinds, |cache, records, _| {
            for record in records
                .values_mut()
                .filter(|record| !record.project.is_empty() && record.project == request.project)
            {
                record.settings = None;
            }
            for (name, settings) in &request.volumes {
                settings.check()?;
                // A project's volume may belong to a service that has not run yet.
                if request.project.is_empty()
                    && !records.contains_key(name)
                    && primary(cache, name).is_none()
                {
                    return Err(Error::not_found(format!(
                        "volume {name} not found on exactly one node of the cluster"
                    )));
                }
                let record = records.entry(name.clone()).or_default();
                record.project.clone_from(&request.project);
                record.settings = Some(*settings).filter(|settings| settings.copies > 0);
                if record.settings.is_none() {
                    record.project.clear();
                }
                if record.copies.len() != usize::from(settings.copies) {
                    record.attempted = None;
                }
            }
            Ok((Vec::new(), ()))
        })
        .await
}

pub(super) async fn list(cluster: &ClusterClient) -> Result<Vec<Standby>> {
    let records = cluster.standby_records().await?;
    let (cache, now) = (
        cluster
            .read(if records.is_empty() {
                &[]
            } else {
                RECORD_KINDS
            })
            .await?,
        cluster.clock.now(),
    );
    let taken = fence::taken_over(&cache, &records);
    let status = |(name, record): (&String, &StandbyRecord)| {
        let settings = effective_settings(&records, name)?;
        let limit = settings.late_after();
        let is_diverging = record
            .cleanup
            .iter()
            .any(|(_, action)| matches!(action, StandbyAction::SetAside { .. }));
        let failed_over = record
            .failed_over
            .clone()
            .filter(|(time, _)| is_diverging || now.since(*time) < REPORT_FAILOVER_FOR);
        let cause = record.error.as_ref().map(|error| format!(" ({error})"));
        let problem = match primary(&cache, name) {
            Some(copy) if !has_data(&cache, copy) && !record.copies.is_empty() => Some(format!(
                "its data on node {} is unavailable{}: run `orc volume failover {name}`",
                copy.node,
                cause.unwrap_or_default()
            )),
            None if !VolumeRecord::copies_of(&cache, name).is_empty() => {
                Some("no single node has its current data".to_owned())
            }
            _ if record.error.is_some() => record.error.clone(),
            _ => record
                .copies
                .iter()
                .find(|(_, copy)| now.since(copy.time) > limit)
                .map(|(node, _)| format!("the copy on node {node} is late")),
        };
        let copies = record.copies.iter().map(|(node, copy)| StandbyCopy {
            node: node.clone(),
            node_status: node_status(&cache, node).as_str().to_owned(),
            time: copy.time,
            sent_bytes: copy.bytes,
        });
        Some(Standby {
            volume: name.clone(),
            project: record.project.clone(),
            settings,
            copies: copies.collect(),
            error: taken
                .get(name)
                .cloned()
                .or_else(|| record.doubt())
                .or(problem),
            failed_over: failed_over.map(|(_, text)| text),
            journal: record
                .failover
                .as_ref()
                .filter(|node| node_status(&cache, node).is_reachable())
                .map(|_| Entry::Failover {
                    volume: name.clone(),
                })
                .or_else(|| {
                    taken.contains_key(name).then(|| Entry::Takeover {
                        volume: name.clone(),
                    })
                }),
        })
    };
    Ok(records.iter().filter_map(status).collect())
}
